# Each folder is an extension (docs/internals/extensions.md). Remove a folder to build without it.
# The core calls them in this order, so the history stores an incident in the tick that raises it.
foreach name : ['bloom', 'console', 'incidents', 'history', 'oidc', 'recover', 'search', 'sentinel', 'transfer']
  if fs.is_dir(name)
    extensions += name
    subdir(name)
  endif
endforeach
