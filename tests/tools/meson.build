test('tools', python3, args: ['-B', files('test_tools.py')], kwargs: unit_test)
test('remedies', python3, args: files('../../tools/remedies'), kwargs: unit_test)
