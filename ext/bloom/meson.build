bloom_lib = static_library('synod_bloom',
  'cache.c', 'chunks.c', 'commands.c', 'dump_reader.c', 'filter.c', 'header.c', 'value.c',
  include_directories: root_inc, dependencies: [node_dep, libm])
node_extensions += declare_dependency(link_whole: bloom_lib, dependencies: [node_dep, libm])
