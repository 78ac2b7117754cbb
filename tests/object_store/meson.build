unit = executable('unit', 'test_object_store.c', dependencies: [target_dep, cmocka])
test('object_store/test_object_store.c', unit, args: 'test_object_store.c', kwargs: unit_test)
# tests/real/object_stores.py runs the same contract against S3 servers.
test('object_store/in_a_directory', unit, args: 'test_object_store.c', env: {'OBJECT_STORE': 'directory'},
  kwargs: unit_test)
object_drive = executable('object_drive', 'object_drive.c', dependencies: target_dep)
