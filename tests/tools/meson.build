test('tools', python3, args: ['-B', files('test_tools.py')], kwargs: unit_test)
