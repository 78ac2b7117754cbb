# The web console's files, embedded as a table (assets.h). static/vendor holds the unmodified
# dist/uPlot.iife.min.js, dist/uPlot.min.css and LICENSE of uPlot 1.6.32, from npm.
console_files = files(
  'static/actions.js', 'static/api.js',
  'static/charts.js', 'static/cluster.js', 'static/commands.js',
  'static/console.css', 'static/dom.js', 'static/findings.js',
  'static/format.js', 'static/history.js',
  'static/history_cards.js', 'static/icon.svg', 'static/incidents.js', 'static/index.html',
  'static/load.js', 'static/main.js', 'static/pages/activity.js', 'static/pages/backups.js',
  'static/pages/command.js', 'static/pages/events.js', 'static/pages/groups.js', 'static/pages/history.js',
  'static/pages/jobs.js', 'static/pages/node.js', 'static/pages/storage.js',
  'static/pages/nodes.js', 'static/pages/overview.js', 'static/poll.js', 'static/resp_text.js',
  'static/ring.js', 'static/route.js', 'static/survey.js', 'static/survey_cards.js',
  'static/timeline.js', 'static/users.js', 'static/vendor/uplot.LICENSE', 'static/vendor/uplot.css',
  'static/vendor/uplot.js', 'static/widgets.js')
console_table = custom_target('console_table', input: console_files, output: 'asset_table.c',
  command: [find_program('embed'), '@OUTPUT@', '@CURRENT_SOURCE_DIR@/static', '@INPUT@'])
console_lib = static_library('synod_console',
  'assets.c', 'console.c', 'console_batch.c', 'console_json.c', 'console_reports.c',
  'console_session.c', console_table,
  include_directories: root_inc, dependencies: node_dep)
node_extensions += declare_dependency(link_whole: console_lib, dependencies: node_dep)
