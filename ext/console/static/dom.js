// Builds and updates the page. Strings only ever become text nodes or attribute values, so key
// names, values and errors cannot inject markup. No module of the console parses HTML.

const SVG_TAGS = new Set(["svg", "path", "circle", "text"]);
const HANDLERS = ["onclick", "oninput", "onchange", "onsubmit", "onkeydown"];

export const byId = (id) => document.getElementById(id);

const isPresent = (value) => value !== null && value !== undefined && value !== false;

// Creates an element, as in h("a.link", {href: "#jobs"}, "Jobs"). Null and false attributes and
// children are left out. Styles go through the CSSOM, which the content security policy allows.
export function h(selector, attributes, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  if (classes.length) element.classList.add(...classes);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (!isPresent(value)) continue;
    if (HANDLERS.includes(name)) element[name] = value;
    else if (name === "style") element.style.cssText = value;
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat(Infinity).filter(isPresent));
  return element;
}

const identity = (node) => `${node.nodeName} ${node.dataset?.key ?? ""}`;

// Makes the children of `parent` equal to `children`, but keeps the existing nodes, so that polling
// does not disturb focus, selection or scrolling. A node is reused for a child with the same tag
// and data-key. An element with data-keep, such as a chart, manages its own content.
export function patch(parent, ...children) {
  const wanted = h("div", null, children).childNodes;
  const unused = new Map();
  for (const node of parent.childNodes) {
    if (!unused.has(identity(node))) unused.set(identity(node), []);
    unused.get(identity(node)).push(node);
  }
  const result = [...wanted].map((node) => {
    const old = unused.get(identity(node))?.shift();
    return old ? update(old, node) : node;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  let next = parent.firstChild;
  for (const node of result) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
}

function update(old, node) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== node.data) old.data = node.data;
    return old;
  }
  if (old.hasAttribute("data-keep")) return old;
  for (const { name } of [...old.attributes])
    if (!node.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  for (const { name, value } of node.attributes) {
    if (old.getAttribute(name) === value) continue;
    if (name === "style") old.style.cssText = node.style.cssText;
    else old.setAttribute(name, value);
  }
  for (const name of HANDLERS) old[name] = node[name];
  // A browser may change the selection when options come and go.
  const selected = node instanceof HTMLSelectElement ? node.value : null;
  patch(old, [...node.childNodes]);
  if (selected !== null && old.value !== selected) old.value = selected;
  return old;
}
