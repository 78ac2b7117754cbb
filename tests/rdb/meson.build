rdb_commands = executable('rdb_commands', 'commands.c', include_directories: test_inc, dependencies: [rdb_dep])
test('rdb', python3, args: [files('test_rdb.py'), rdb_commands], suite: ['unit', 'ci'], timeout: 120)

# Round trip: a redis-server dump is loaded through synod's commands, then DUMP and RESTORE move it
# back into redis-server.
test('rdb_dump', python3, args: [files('test_dump.py'), rdb_commands, redis_drive], suite: ['unit', 'ci'], timeout: 120)
