search_libraries = [utf8proc, cc.find_library('stemmer')]

# The commands are pure functions over a view, and do not depend on the node.
search_lib = static_library('synod_search',
  'aggregate.c', 'aggregate_cell.c', 'aggregate_group.c', 'aggregate_plan.c', 'aggregate_sum.c', 'anchor.c',
  'catalog_access.c', 'code_table.c', 'commands.c', 'doc_set.c', 'document.c', 'expression.c',
  'expression_functions.c', 'ft_info.c', 'ft_search.c', 'fuzzy.c', 'highlight.c', 'hybrid.c', 'index_state.c',
  'manage.c', 'match.c', 'page.c', 'postings.c', 'query.c', 'query_field.c', 'record.c', 'record_build.c', 'rows.c',
  'rows_write.c', 'schema.c', 'search.c', 'search_group.c', 'search_load.c', 'search_options.c', 'search_visit.c',
  'tag_values.c', 'term.c', 'text.c', 'vector.c', 'vector_bits.c', 'vector_code.c',
  include_directories: root_inc, dependencies: [redis_dep, search_libraries])
search_node_lib = static_library('synod_search_node',
  'node/backfill.c', 'node/code_cache.c', 'node/config.c', 'node/cursors.c', 'node/derive.c',
  'node/info_fields.c', 'node/posting_cache.c', 'node/search.c',
  'node/usage.c',
  include_directories: root_inc, dependencies: node_dep)
node_extensions += declare_dependency(link_whole: [search_lib, search_node_lib], dependencies: [node_dep, search_libraries])

session_extensions += files('tests/session_index.c')
