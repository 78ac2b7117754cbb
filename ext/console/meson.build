# The web console's files, embedded as a table (assets.h). static/vendor holds the unmodified
# dist/uPlot.iife.min.js, dist/uPlot.min.css and LICENSE of uPlot 1.6.32, from npm.
console_files = [
  'actions.js', 'api.js', 'charts.js', 'cluster.js', 'commands.js', 'console.css', 'dom.js', 'findings.js',
  'format.js', 'history.js', 'history_cards.js', 'icon.svg', 'incidents.js', 'index.html', 'load.js',
  'main.js', 'pages/activity.js', 'pages/backups.js', 'pages/command.js', 'pages/events.js',
  'pages/groups.js', 'pages/history.js', 'pages/jobs.js', 'pages/node.js', 'pages/nodes.js',
  'pages/overview.js', 'pages/storage.js', 'poll.js', 'resp_text.js', 'ring.js', 'route.js', 'survey.js',
  'survey_cards.js', 'timeline.js', 'users.js', 'vendor/uplot.LICENSE', 'vendor/uplot.css', 'vendor/uplot.js',
  'widgets.js']
content_types = {'html': 'text/html; charset=utf-8', 'css': 'text/css; charset=utf-8', 'svg': 'image/svg+xml',
  'js': 'text/javascript; charset=utf-8', 'LICENSE': 'text/plain; charset=utf-8'}
arrays = ''
rows = ''
foreach file : console_files
  array = file.underscorify()
  arrays += f'static const unsigned char @array@[] = {\n#embed <@file@>\n};\n'
  rows += '\n{"/@0@", "@1@", @2@, sizeof @2@},'.format(file, content_types[file.split('.')[-1]], array)
endforeach
console_table = configure_file(input: 'asset_table.c.in', output: 'asset_table.c', configuration: {'arrays': arrays, 'rows': rows})
console_lib = static_library('synod_console',
  'assets.c', 'console.c', 'console_batch.c', 'console_json.c', 'console_reports.c',
  'console_session.c', console_table,
  c_args: '--embed-dir=' + meson.current_source_dir() / 'static', include_directories: root_inc, dependencies: node_dep)
node_extensions += declare_dependency(link_whole: console_lib, dependencies: node_dep)
