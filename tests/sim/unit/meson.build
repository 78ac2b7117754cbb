test('synod-check', find_program('test_check_main'), args: [synod_check], suite: 'unit')
