"""Repeats redisvl's quick start, on hashes and on JSON: redisvl_quick_start.py PORT

The program behaves like quick_starts.js.
"""
import itertools
import select
import sys
import traceback

import numpy
from redisvl.index import SearchIndex
from redisvl.query import CountQuery, FilterQuery, HybridQuery, TextQuery, VectorQuery, VectorRangeQuery
from redisvl.query.filter import Geo, GeoRadius, Num, Tag, Text

URL = f"redis://127.0.0.1:{sys.argv[1]}"
USERS = [
    {"user": "john", "age": 18, "job": "software engineer", "office": "-122.41,37.77", "embedding": [0.1, 0.1, 0.5]},
    {"user": "mary", "age": 42, "job": "doctor", "office": "-122.08,37.39", "embedding": [0.1, 0.2, 0.5]},
    {"user": "joe", "age": 35, "job": "dentist", "office": "-73.99,40.73", "embedding": [0.9, 0.9, 0.1]},
]


def create(storage, algorithm):
    SearchIndex.from_dict({
        "index": {"name": storage, "prefix": storage, "storage_type": storage},
        "fields": [
            {"name": "team", "type": "tag"},
            {"name": "user", "type": "tag"},
            {"name": "job", "type": "text"},
            {"name": "age", "type": "numeric", "attrs": {"sortable": True}},
            {"name": "office", "type": "geo"},
            {"name": "embedding", "type": "vector",
             "attrs": {"dims": 3, "distance_metric": "cosine", "algorithm": algorithm, "datatype": "float32"}},
        ]}, redis_url=URL).create(overwrite=True)
    return SearchIndex.from_existing(storage, redis_url=URL)  # This rebuilds the schema from FT.INFO.


def load(index, team):
    def encode(vector):
        return vector if index.name == "json" else numpy.array(vector, dtype=numpy.float32).tobytes()
    index.load([{**user, "team": team, "embedding": encode(user["embedding"])} for user in USERS])


def check(index, team):
    def expect(query, users):
        found = [row["user"] for row in index.query(query)]
        assert found == users, f"{query} on {index.name} returned {found}"
    mine, near = Tag("team") == team, {"vector": [0.1, 0.1, 0.5], "vector_field_name": "embedding", "return_fields": ["user"]}
    expect(VectorQuery(**near, filter_expression=mine, num_results=3), ["john", "mary", "joe"])
    expect(VectorQuery(**near, filter_expression=mine & (Num("age") > 20), num_results=1), ["mary"])
    expect(VectorRangeQuery(**near, filter_expression=mine, distance_threshold=0.2), ["john", "mary"])
    expect(FilterQuery(mine & (Text("job") % "engine*"), ["user"]), ["john"])
    expect(FilterQuery(mine & (Geo("office") == GeoRadius(-122.4, 37.7, 100, "km")), ["user"], sort_by="age"), ["john", "mary"])
    expect(TextQuery("doctors", "job", filter_expression=mine, return_fields=["user"], stopwords=None), ["mary"])
    expect(HybridQuery("dentists", "job", [0.1, 0.2, 0.5], "embedding", filter_expression=mine, combination_method="LINEAR",
                       linear_alpha=0.99, return_fields=["user"], stopwords=None), ["joe", "mary", "john"])
    assert index.query(CountQuery(mine & (Tag("user") != "joe"))) == 2


def main():
    indexes, done = [create("hash", "flat"), create("json", "hnsw")], []
    for number in itertools.count():
        if select.select([sys.stdin], [], [], 0.02)[0]:
            break
        try:
            for index in indexes:
                load(index, f"r{number}")
                check(index, f"r{number}")
            done.append(f"r{number}")
            print("done", flush=True)
        except Exception as error:  # The caller decides whether a failure is allowed.
            traceback.print_exc()
            print("failed:", " ".join(str(error).split()), flush=True)
    for index in indexes:
        for team in done:
            check(index, team)
        index.delete()
        assert not index.exists() and not index.client.keys(index.name + ":*")


main()
