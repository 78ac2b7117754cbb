// The address of a page, such as #node?id=2&last=3600000. It holds everything that selects the
// page's data, so a link can be shared and the Back button works.

export const pageName = () => location.hash.slice(1).split("?")[0];
export const parameters = () => new URLSearchParams(location.hash.split("?")[1]);

export function address(page, values = {}) {
  const query = new URLSearchParams(Object.entries(values).filter(([, value]) => value)).toString();
  return `#${page}${query && "?"}${query}`;
}

// Returns the address of this page in another node's console, or null if that node has none.
export const consoleOf = ({ http }) =>
  (/^[\w.:[\]-]+$/.test(http ?? "") ? `${location.protocol}//${http}/${location.hash}` : null);
