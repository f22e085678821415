-- What a shard needs to tell the calls of a proxy from those of a client, who has the same role and the same connection. It can run again at any time.

-- The secret is the same on all shards. required says that all proxies know it. Row level security hides it from pg_read_all_data, too.
CREATE TABLE IF NOT EXISTS shardproxy.secret ("only" boolean PRIMARY KEY DEFAULT true CHECK ("only"), value bytea NOT NULL, required boolean NOT NULL DEFAULT false);

-- Both statements would wait for all open transactions that have written, and stop all new ones. So they run only where they are needed.
DO $$ BEGIN
	IF NOT (SELECT relrowsecurity FROM pg_catalog.pg_class WHERE oid OPERATOR(pg_catalog.=) 'shardproxy.secret'::pg_catalog.regclass) THEN
		ALTER TABLE shardproxy.secret ENABLE ROW LEVEL SECURITY;
	END IF;
	-- role_key gives each role a key that only this role and the owner of the secret know. LIMIT keeps the view from being updatable.
	IF pg_catalog.to_regclass('shardproxy.role_key') IS NULL THEN
		CREATE VIEW shardproxy.role_key WITH (security_barrier) AS
			SELECT pg_catalog.sha256(value OPERATOR(pg_catalog.||)
				pg_catalog.sha256(pg_catalog.convert_to(current_user::pg_catalog.text, pg_catalog.getdatabaseencoding()))) AS key, required
			FROM shardproxy.secret LIMIT 1;
	END IF;
END $$;
GRANT SELECT ON shardproxy.role_key TO PUBLIC;

-- demand_proof fails unless a proxy has made proof for this action with these arguments: see Secret.Prove. It also takes a proof that holds in this transaction
-- only, as the values of policies have one.
CREATE OR REPLACE FUNCTION shardproxy.demand_proof(proof bytea, action text, first text, second text) RETURNS void
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	secret bytea := (SELECT value FROM shardproxy.secret);
	encoding name := getdatabaseencoding();
	wanted bytea := sha256(secret || sha256(convert_to(action, encoding)) || sha256(convert_to(first, encoding)) || sha256(convert_to(second, encoding)));
BEGIN
	IF secret IS NULL THEN
		RAISE EXCEPTION USING ERRCODE = '40001', MESSAGE = 'the transaction has begun before the shard was upgraded', HINT = 'Run the transaction again.';
	END IF;
	-- Hashes are compared, so that the time of the comparison tells nothing.
	IF (sha256(proof) = sha256(wanted) OR sha256(proof) = sha256(sha256(wanted || timestamptz_send(now()) || int4send(pg_backend_pid())))) IS NOT TRUE THEN
		RAISE EXCEPTION USING ERRCODE = '42501', MESSAGE = 'permission denied: only shardproxy calls this function',
			HINT = 'If a proxy has called it, the shards have different secrets: run shardctl unique build.';
	END IF;
END $$;

-- barrier_stands reports whether a restore point keeps the decisions of this server waiting: see proxy/transaction/serverbarrier.go. None does so for long.
CREATE OR REPLACE FUNCTION shardproxy.barrier_stands() RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN EXISTS (SELECT FROM pg_prepared_xact() p WHERE p.gid LIKE 'shardproxy:%:barrier!%' AND p.prepared > clock_timestamp() - interval '5s' AND pg_has_role(p.ownerid, current_user, 'MEMBER'));
END $$;

-- pass_barrier waits for that. Meanwhile it holds an advisory lock ("sbar" in ASCII), which tells the restore point that this decision comes later.
CREATE OR REPLACE FUNCTION shardproxy.pass_barrier() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	WHILE shardproxy.barrier_stands() LOOP
		BEGIN -- the exception frees the lock
			PERFORM pg_advisory_xact_lock_shared(1935827314, 0);
			WHILE shardproxy.barrier_stands() LOOP
				PERFORM pg_sleep(0.005);
			END LOOP;
			RAISE SQLSTATE 'SP001';
		EXCEPTION WHEN SQLSTATE 'SP001' THEN
			NULL;
		END;
	END LOOP;
END $$;
REVOKE ALL ON FUNCTION shardproxy.barrier_stands, shardproxy.pass_barrier FROM PUBLIC;

-- decide records the decision of a commit over several shards.
CREATE OR REPLACE FUNCTION shardproxy.decide(gid text, participants text[], proof bytea) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM shardproxy.demand_proof(proof, 'decide', gid, array_to_string(participants, ',', '?'));
	INSERT INTO shardproxy.commits (gid, participants) VALUES ($1, $2);
	PERFORM shardproxy.pass_barrier() FROM pg_prepared_xact() p WHERE p.gid LIKE '%:barrier!%';
END $$;

-- record_former adds rows to stream_tables (package changes/slots). They come as JSON in hexadecimal digits, which mean the same in every encoding.
CREATE OR REPLACE FUNCTION shardproxy.record_former(tables text, proof bytea) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM shardproxy.demand_proof(proof, 'record former', tables, '');
	INSERT INTO shardproxy.stream_tables (schema_name, table_name, first_only, until)
	SELECT * FROM jsonb_to_recordset(convert_from(decode(tables, 'hex'), 'UTF8')::jsonb) AS t(schema_name text, table_name text, first_only boolean, until jsonb);
END $$;

GRANT EXECUTE ON FUNCTION shardproxy.demand_proof, shardproxy.decide, shardproxy.record_former TO PUBLIC
