--- Options of COPY that the proxy reads itself. Where a server does not know one, its error is to be the same through the proxy.

CREATE TABLE copy_options (user_id int, note text)

COPY copy_options FROM STDIN (FORMAT csv, HEADER 3)
-- data:
title
"two
lines"
user_id,note
1,a
2,b
3,c
4,d
5,e
6,f

COPY copy_options FROM STDIN (HEADER '2')
-- data:
1	title
2	title
7	g
8	h
9	i

COPY copy_options FROM STDIN (HEADER 5)
-- data:
1	title

COPY copy_options FROM STDIN (HEADER 0, NULL 0)
-- data:
0	no key
10	0
11	k

COPY copy_options FROM STDIN (FORMAT csv, HEADER 1, DELIMITER 7)
-- data:
user_id7note
127l
137m

COPY copy_options FROM STDIN (HEADER -1)
-- data:
14	n

COPY copy_options FROM STDIN (HEADER maybe)
-- data:
14	n

COPY copy_options FROM STDIN (SKIP_ROWS 1)
-- data:
14	n

COPY copy_options TO STDOUT (HEADER 2)

-- from: 19
-- expect: refused
COPY copy_options FROM STDIN (ON_ERROR set_null)
-- data:
x	o

-- from: 19
-- expect: refused
COPY copy_options TO STDOUT (FORMAT json)

-- from: 19
-- expect: refused
COPY (DELETE FROM copy_options RETURNING *) TO STDOUT (FORMAT json)

SELECT * FROM copy_options

SELECT note FROM copy_options WHERE user_id IS NULL

DROP TABLE copy_options
