"""Writes TPC-H at the scale of the argument into the current folder: TABLE.csv, TABLE.sql and qN.sql."""
import pathlib
import sys

import duckdb
from duckdb_extensions import import_extension

db = duckdb.connect(config={"extension_directory": sys.prefix})
import_extension("tpch", con=db)
db.sql("LOAD tpch")
db.sql(f"CALL dbgen(sf = {float(sys.argv[1])})")
for number, text in db.sql("FROM tpch_queries()").fetchall():
    pathlib.Path(f"q{number}.sql").write_text(text)
for name, create in db.sql("SELECT table_name, sql FROM duckdb_tables()").fetchall():
    pathlib.Path(f"{name}.sql").write_text(create)
    db.sql(f"COPY {name} TO '{name}.csv' (HEADER false)")
