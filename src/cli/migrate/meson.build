cli_main += files(
  'checkpoint.c',
)
