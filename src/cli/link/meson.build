cli_main += files('feed_link.c', 'link_cmd.c', 'plan.c', 'session.c', 'stream_link.c')
