"""Handmade records of RedisJSON and RediSearch for dumps, because Debian packages neither module."""
import struct


def length(n):
    return bytes([n]) if n < 64 else b"\x80" + struct.pack(">I", n)


def string(s):
    return length(len(s)) + s


def module_id(name, version):
    letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
    return b"\x81" + struct.pack(">Q", sum(letters.index(c) << 58 - 6 * i for i, c in enumerate(name)) | version)


def items(*values):
    """Encodes a module's items. A str gets a final NUL."""
    return b"".join(b"\x02" + length(v) if isinstance(v, int) else b"\x04" + struct.pack("<d", v) if isinstance(v, float) else
                    b"\x05" + string(v.encode() + b"\0" if isinstance(v, str) else v) for v in values) + b"\x00"


def document(key, version, value, text):
    return {key: (7, module_id("ReJSON-RL", version) + items(value), [[b"JSON.SET", key, b"$", text]])}


def typed(tag, form, *numbers):
    data = struct.pack(f"{form[0]}{len(numbers)}{form[1]}", *numbers)
    return (b"\xd8" + bytes([tag]) if tag < 256 else b"\xda" + struct.pack(">I", tag)) + b"\x58" + bytes([len(data)]) + data


JSON = {
    **document(b"text", 3, b'{"b":1,"a":[1.0]}', b'{"b":1,"a":[1.0]}'),
    **document(b"object", 4, bytes.fromhex("a3 6162 f6 6161 82 f4 f5 60 a0"), b'{"b":null,"a":[false,true],"":{}}'),
    **document(b"string", 4, b'\x66"\\\n\0\xc3\xa9', b'"\\"\\\\\\u000a\\u0000\xc3\xa9"'),
    **document(b"integers", 4, bytes.fromhex("85 17 1818 20 1bffffffffffffffff 3b7fffffffffffffff"),
               b"[23,24,-1,18446744073709551615,-9223372036854775808]"),
    **document(b"floats", 4, bytes.fromhex("87 f93c00 f98000 f97bff f90001 f97c00 fa47c35000 fb3ff199999999999a"),
               b"[1.0,-0.0,65504.0,5.9604644775390625e-8,null,100000.0,1.1]"),
    **document(b"typed", 4, b"\x8a" + typed(64, "<B", 0, 255) + typed(72, "<b", -128) + typed(77, "<h", -2) + typed(66, ">I", 258) +
               typed(71, "<Q", 2**64 - 1) + typed(79, "<q", -2**63) + typed(84, "<e", -1.5, 2) + typed(85, "<f", 0.1) + typed(86, "<d") +
               typed(0x10000, "<H", 0x3fc0, 0xc2f6),
               b"[[0,255],[-128],[-2],[258],[18446744073709551615],[-9223372036854775808],[-1.5,2.0],[0.10000000149011612],[],[1.5,-123.0]]"),
}
# Deep, with a huge count, with a number as a name, with a partial element, with a foreign tag, and with a second item.
BAD_CBOR = (b"\x81" * 100000 + b"\x00", b"\x9b" + b"\xff" * 8, b"\xa1\x01\x01", b"\xd8\x55\x43abc", b"\xc1\x41a", b"\x01\x01")
SHOP = ("shop", 0x8 | 0x100, 3,
        "title", 1, "$.t", 1, 0x3, 0, 0, 2.5,
        "tags", 0, 8, 0, 9, 1, b";",
        "v", 0, 16, 0, 9, 16, 2, 1, 1024, 0, 4, 2, 0, 16, 200, 10, 0.01,
        "JSON", 2, "a:", "b:", 0, 0, 1, "__score", 0, 0.5, 0, 0, 1, b"the", 1, "car", 1, "g", 0, 1, "alias")
GERMAN = ("de", 0, 1, "n", 0, 2, 0, 9, "HASH", 1, "", 0, 0, 0, 0, 1.0, 9, 0, 0, 0)
OWN = b"\xfa" + string(b"synod-index") + string(string(b"".join(string(w) for w in b"own SCHEMA n NUMERIC".split())) + string(b""))
