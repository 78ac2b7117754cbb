"""Random list commands for differential.py."""


def lists(w):
    def k():
        return w.one([b"l1", b"l2", b"l3"] * 4 + [b"a", b"nosuch"])

    def item():
        return w.one([b"x", b"y", b"z", b"", b"%d" % w.rng.randint(0, 50), b"long" * 40, b"v" * w.rng.choice([1, 100, 700])])

    def place():
        return w.one([b"0", b"1", b"-1", b"2", b"-2", b"5", b"-7", b"10", b"30", b"-30", b"1000", b"-1000", b"x", b"1.5"])

    def side():
        return w.one([b"LEFT", b"RIGHT", b"left", b"Right", b"LEFT", b"RIGHT", b"LEFT", b"RIGHT", b"junk"])

    def wait():
        return w.one([b"0.01", b"0.01", b"0.01", b"0.001", b"-1", b"x"])

    position = [[b"RANK", w.one([b"1", b"2", b"-1", b"-2", b"0", b"x"])], [b"COUNT", w.one([b"0", b"1", b"2", b"-1", b"x"])],
                [b"MAXLEN", w.one([b"0", b"1", b"10", b"-1"])], [b"junk"], [b"RANK"]]
    return w.one([
        lambda: [w.one([b"LPUSH", b"RPUSH"]), k()] + w.some(item, 8),
        lambda: [w.one([b"LPUSH", b"RPUSH"]), k()] + w.some(item, 8),
        lambda: [w.one([b"LPUSH", b"RPUSH"]), k()] + w.some(item, 40),
        lambda: [w.one([b"LPUSHX", b"RPUSHX"]), k()] + w.some(item),
        lambda: [w.one([b"LPOP", b"RPOP"]), k()],
        lambda: [w.one([b"LPOP", b"RPOP"]), k(), w.one([b"0", b"1", b"3", b"20", b"-1", b"x"])],
        lambda: [w.one([b"LPOP", b"RPOP"]), k(), b"1", b"2"],
        lambda: [b"LLEN", k()],
        lambda: [b"LINDEX", k(), place()],
        lambda: [b"LSET", k(), place(), item()],
        lambda: [b"LRANGE", k(), place(), place()],
        lambda: [b"LRANGE", k(), b"0", b"-1"],
        lambda: [b"LTRIM", k(), place(), place()] if w.rng.random() < 0.4 else [b"LLEN", k()],
        lambda: [b"LINSERT", k(), w.one([b"BEFORE", b"AFTER", b"after", b"junk"]), item(), item()],
        lambda: [b"LREM", k(), w.one([b"0", b"1", b"-1", b"3", b"-3", b"x"]), item()],
        lambda: [b"LPOS", k(), item()] + w.options(position),
        lambda: [b"LMOVE", k(), k(), side(), side()],
        lambda: [b"RPOPLPUSH", k(), k()],
        lambda: [b"LMPOP", w.one([b"1", b"2", b"2", b"0", b"x", b"9"]), k(), k(), side()] + w.options([[b"COUNT", w.one([b"1", b"5", b"0", b"x"])], [b"junk"]], 2),
        lambda: [b"LMPOP", b"1", k(), side()] + w.options([[b"COUNT", w.one([b"1", b"5"])]], 1),
        lambda: [w.one([b"BLPOP", b"BRPOP"]), k(), k(), wait()],
        lambda: [b"BLMOVE", k(), k(), side(), side(), wait()],
        lambda: [b"BRPOPLPUSH", k(), k(), wait()],
        lambda: [b"BLMPOP", wait(), b"2", k(), k(), side()],
        lambda: [w.one([b"TYPE", b"EXISTS", b"TTL"]), k()],
        lambda: [w.one([b"RENAME", b"RENAMENX", b"COPY"]), k(), k()],
        lambda: [b"EXPIRE", k(), b"1000"],
        lambda: [b"SET", b"a", b"v"],
        lambda: [b"DEL", k()] if w.rng.random() < 0.2 else [b"LLEN", k()],
    ])()


AREAS = {"lists": lists}
