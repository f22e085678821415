--- Binary COPY TO where shards have no rows: the data has one header and one end mark.

CREATE TABLE cf_rows (user_id bigint, t text)

COPY cf_rows TO STDOUT (FORMAT binary)

--- Such a row is as long as header and end mark together.

INSERT INTO cf_rows VALUES (1, 'abc'), (1, 'def')

COPY cf_rows TO STDOUT (FORMAT binary)

INSERT INTO cf_rows VALUES (2, 'abc'), (3, NULL)

COPY cf_rows TO STDOUT (FORMAT binary)

DROP TABLE cf_rows
