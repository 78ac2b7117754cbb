# The web console's files, embedded as a table (assets.h). static/vendor holds the unmodified
# dist/uPlot.iife.min.js, dist/uPlot.min.css and LICENSE of uPlot 1.6.32, from npm.
console_files = files('static/index.html',
  'static/vendor/uplot.js', 'static/vendor/uplot.css', 'static/vendor/uplot.LICENSE')
console_table = custom_target('console_table', input: console_files, output: 'asset_table.c',
  command: [find_program('embed'), '@OUTPUT@', '@CURRENT_SOURCE_DIR@/static', '@INPUT@'])
console_lib = static_library('synod_console', 'assets.c', console_table,
  include_directories: inc, dependencies: [base_dep])
console_dep = declare_dependency(link_with: console_lib, dependencies: [base_dep])
