# Each folder is an extension (docs/internals/extensions.md). Remove a folder to build without it.
foreach name : ['console', 'history', 'incidents', 'search', 'sentinel', 'transfer']
  if fs.is_dir(name)
    extensions += name
    subdir(name)
  endif
endforeach
