"""Random SORT commands for differential.py."""


def sort(w):
    def number():
        return b"%d" % w.rng.randint(0, 30)

    def k():
        return w.one([b"l1", b"l2", b"s1", b"s2"] * 4 + [b"words", b"a", b"nosuch"])

    def pattern():
        return w.one([b"w_*", b"w_*", b"h_*->f", b"h_*->g", b"h_*->", b"*", b"w_*_x", b"nostar", b"w_**"])

    limit = [b"LIMIT", w.one([b"0", b"1", b"5", b"-3", b"100", b"x"]), w.one([b"0", b"3", b"10", b"-1", b"100", b"2"])]
    options = [[b"DESC"], [b"ASC"], [b"ALPHA"], [b"desc", b"Alpha"], limit, limit, [b"BY", b"w_*"], [b"BY", b"h_*->f"], [b"BY", pattern()],
               [b"GET", b"#"], [b"GET", pattern()], [b"GET", pattern()]]
    # With both BY and ALPHA, the order of some elements is unspecified.
    ordered = [[option for option in options if word not in option] for word in (b"BY", b"ALPHA")]
    ordered[1].remove([b"desc", b"Alpha"])
    wrong = [[b"junk"], [b"BY"], [b"LIMIT", b"1"], [b"GET"], [b"STORE"]]

    def by_constant():  # Used only on lists, whose order is defined.
        return [b"BY", w.one([b"nosort", b"#"])] + w.options([[b"DESC"], limit, [b"GET", b"#"], [b"GET", b"w_*"]])

    def store():  # Keeps empty strings, which not all versions accept as numbers, out of later sources.
        chosen = w.options(w.one(ordered), 3)
        return [b"SORT", k().replace(b"words", b"l2"), b"STORE", b"out" if b"GET" in chosen else w.one([b"l1", b"out", b"s2"])] + chosen

    return w.one([
        lambda: [b"RPUSH", w.one([b"l1", b"l2"])] + w.some(number, 10),
        lambda: [b"SADD", w.one([b"s1", b"s2"])] + w.some(number, 10),
        lambda: [b"RPUSH", b"words"] + w.some(lambda: w.one([b"x", b"yy", b"", b"1.5", b"-3", b"1e3", b"0x10", b" 4", b"4 ", b"Z", b"inf"]), 3),
        lambda: [b"SET", b"w_" + number(), w.one([b"%d" % w.rng.randint(-1000000, 1000000)] * 12 + [b"w%d" % w.rng.randint(0, 1000000)])],
        lambda: [b"HSET", b"h_" + number(), b"f", b"%d" % w.rng.randint(-1000000, 1000000), b"g", b"g%d" % w.rng.randint(0, 1000000)],
        lambda: [b"SORT", k()] + w.options(options, 4),
        lambda: [b"SORT", k()] + w.options(options, 4),
        lambda: [b"SORT", k(), b"ALPHA"] + w.options(options, 4),
        lambda: [b"SORT_RO", k()] + w.options(options, 4),
        lambda: [b"SORT", k()] + w.options(options + wrong, 3),
        lambda: [b"SORT", w.one([b"l1", b"l2", b"words"])] + by_constant(),
        lambda: store() if w.rng.random() < 0.4 else [b"LRANGE", b"out", b"0", b"-1"],
        lambda: [b"SORT", k(), b"STORE", b"out", b"BY", b"nosort"],
        lambda: [b"SORT_RO", k(), b"STORE", b"out"],
        lambda: [b"LRANGE", b"out", b"0", b"-1"],
        lambda: [b"DEL", w.one([b"l1", b"l2", b"s1", b"s2", b"words", b"w_" + number(), b"h_" + number(), b"out"])],
        lambda: [b"SET", b"a", b"v"],
    ])()


def forgive(ours, theirs, command):
    """Accepts a different order where it is unspecified: for a set that is sorted BY a pattern, and
    for equal weights under ALPHA if LIMIT makes Redis use an unstable sort.
    """
    words = [word.lower() for word in command]
    if words[0] not in (b"sort", b"sort_ro") or not isinstance(ours, list) or not isinstance(theirs, list) or b"by" not in words:
        return False
    if words[1].startswith((b"l", b"words")) and b"limit" not in words:
        return False
    return len(ours) == len(theirs) and (b"limit" in words or sorted(ours, key=repr) == sorted(theirs, key=repr))


AREAS = {"sort": sort}
