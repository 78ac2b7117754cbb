cli_main += files(
  'key_copy.c',
  'source.c',
  'source_layout.c',
)
