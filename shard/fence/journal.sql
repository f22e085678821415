-- The journal of schema changes that shards apply one by one (docs/decisions/0067-absent-shards-replay-a-transaction.md). It can run again at any time.

-- Only the first shard has entries. body is JSON: see replay.Entry.
CREATE TABLE IF NOT EXISTS shardproxy.journal (number bigint PRIMARY KEY, body bytea NOT NULL);

-- applied is the last entry that this shard has. On the first shard, definitions counts all schema changes in waves, also the atomic ones.
CREATE TABLE IF NOT EXISTS shardproxy.journal_position ("only" boolean PRIMARY KEY DEFAULT true CHECK ("only"), applied bigint NOT NULL DEFAULT 0,
	definitions bigint NOT NULL DEFAULT 0);
INSERT INTO shardproxy.journal_position SELECT WHERE NOT EXISTS (SELECT FROM shardproxy.journal_position);

-- Only the row of the first shard counts. progress is JSON: see replay.Progress.
CREATE TABLE IF NOT EXISTS shardproxy.journal_rollout ("only" boolean PRIMARY KEY DEFAULT true CHECK ("only"),
	paused boolean NOT NULL DEFAULT false, retries bigint NOT NULL DEFAULT 0, progress bytea NOT NULL DEFAULT '{}');
INSERT INTO shardproxy.journal_rollout SELECT WHERE NOT EXISTS (SELECT FROM shardproxy.journal_rollout);

CREATE OR REPLACE FUNCTION shardproxy.journal_applied() RETURNS bigint LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT applied FROM shardproxy.journal_position
$$;

-- journal_advance is called by the transaction that applies an entry, so that each is applied once and in order. body, in hexadecimal digits, is for the first shard.
CREATE OR REPLACE FUNCTION shardproxy.journal_advance(entry bigint, body text, proof bytea) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM shardproxy.demand_proof(proof, 'advance journal', concat(entry, ' ', (SELECT shard FROM shardproxy.fence)), body);
	UPDATE shardproxy.journal_position SET applied = entry WHERE applied = entry - 1;
	IF NOT FOUND THEN
		RAISE serialization_failure USING MESSAGE = 'another change of the schema has come first', HINT = 'Run the transaction again.';
	END IF;
	INSERT INTO shardproxy.journal SELECT entry, decode($2, 'hex') WHERE $2 <> '';
END $$;

CREATE OR REPLACE FUNCTION shardproxy.journal_definitions() RETURNS bigint LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT definitions FROM shardproxy.journal_position
$$;

-- journal_turn waits until no other transaction commits in waves, and returns definitions as these have left it.
CREATE OR REPLACE FUNCTION shardproxy.journal_turn(defines boolean, proof bytea) RETURNS bigint LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT shardproxy.demand_proof(proof, 'take turn', defines::text, '');
	UPDATE shardproxy.journal_position SET definitions = definitions + defines::int RETURNING definitions - defines::int
$$;

GRANT EXECUTE ON FUNCTION shardproxy.journal_definitions, shardproxy.journal_turn, shardproxy.journal_applied, shardproxy.journal_advance TO PUBLIC
