cli_main += files(
  'checkpoint.c',
  'key_copy.c',
  'source.c',
  'source_layout.c',
)
