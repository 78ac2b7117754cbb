# JSON values in a binary form, and JSONPath. It depends on neither the command table nor the store.
json_lib = static_library('synod_json',
  files('build.c'),
  files('number.c'),
  files('parse.c'),
  files('path_parse.c'),
  files('path_select.c'),
  files('print.c'),
  files('regex.c'),
  files('value.c'),
  include_directories: inc, dependencies: [base_dep, pcre2, libm])
json_dep = declare_dependency(link_with: json_lib, dependencies: [base_dep, pcre2, libm])
