--- Row level security: a policy may look at other rows of the same user, and at reference tables.

CREATE TABLE po_members (user_id int, org int)

CREATE TABLE po_docs (user_id int, org int)

CREATE TABLE po_orgs (org int, name text)

INSERT INTO po_members VALUES (1, 7), (2, 8)

INSERT INTO po_docs SELECT g, 7 + g % 2 FROM generate_series(1, 20) g

INSERT INTO po_orgs VALUES (7, 'seven')

CREATE POLICY own ON po_docs USING (user_id = current_setting('app.uid')::int)

CREATE POLICY colleagues ON po_docs FOR SELECT USING (EXISTS (SELECT FROM po_members m WHERE m.user_id = po_docs.user_id AND m.org = po_docs.org))

CREATE POLICY listed ON po_docs FOR SELECT USING (org IN (SELECT o.org FROM po_orgs o))

ALTER TABLE po_docs ENABLE ROW LEVEL SECURITY

ALTER TABLE po_docs FORCE ROW LEVEL SECURITY

SET app.uid = '3'

SELECT count(*) FROM po_docs

CREATE POLICY org ON po_docs USING (org IN (SELECT org FROM po_members m WHERE m.user_id = current_setting('app.uid')::int))

SELECT count(*) FROM po_docs

SELECT qual FROM pg_policies WHERE policyname = 'org' AND tablename = 'po_docs'

DROP POLICY org ON po_docs

--- A function may stand in place of the sub-query.

CREATE FUNCTION po_is_member(o int) RETURNS boolean LANGUAGE sql STABLE AS $$ SELECT EXISTS (SELECT FROM po_members m WHERE m.org = o AND m.user_id = current_setting('app.uid')::int) $$

-- expect: refused
CREATE POLICY member ON po_docs FOR SELECT USING (po_is_member(org))

CREATE FUNCTION po_belongs(u int, o int) RETURNS boolean LANGUAGE sql STABLE SECURITY DEFINER AS $$ SELECT EXISTS (SELECT FROM po_members m WHERE m.org = o AND m.user_id = u) $$

CREATE FUNCTION po_uid() RETURNS int LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN nullif(current_setting('app.uid', true), '')::int; END $$

CREATE FUNCTION po_is_listed(o int) RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN RETURN EXISTS (SELECT FROM po_orgs WHERE org = o); END $$

CREATE POLICY belongs ON po_docs FOR SELECT USING (user_id = po_uid() OR po_belongs(user_id, org) OR po_is_listed(org))

SELECT count(*) FROM po_docs

RESET app.uid

DROP TABLE po_docs, po_members, po_orgs

DROP FUNCTION po_is_member, po_belongs, po_uid, po_is_listed
