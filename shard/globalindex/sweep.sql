-- An entry may be committed before its row, and may outlast it. These functions tell whether an entry still has a row or a writer: see Sweep.
-- It can run again at any time.

-- entry_lock gives the SQL for the key of an entry's advisory lock. entry names a row of the table entries.
CREATE OR REPLACE FUNCTION shardproxy_index.entry_lock(entries text, entry text) RETURNS text LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT format('hashtextextended(concat(%L::text, %s.shardproxy_key) COLLATE "C", %2$s.shardproxy_place)', entries || '/', entry) $$;

-- tell_held is tell for entries whose rows the transaction writes. It takes their locks, unless these would exceed the transaction's share of the server's locks.
-- While the report is at its part 0, it gives them as hints, without a seal. Its callers have set a safe search path.
CREATE OR REPLACE FUNCTION shardproxy_index.tell_held(entries text, gone boolean, list text[], locks bigint[], source oid) RETURNS void LANGUAGE plpgsql STRICT AS $$
DECLARE
	one bigint;
	done text; -- an assignment is cheaper than PERFORM
BEGIN
	-- The owner could not look for a row that row level security hides.
	IF row_security_active(source) OR set_config('shardproxy.held', (concat('0', current_setting('shardproxy.held', true))::bigint + cardinality(locks))::text, true)::bigint
		> current_setting('max_locks_per_transaction')::int THEN
		done := shardproxy_index.tell(entries, gone, list);
		RETURN;
	END IF;
	FOREACH one IN ARRAY locks LOOP
		done := pg_advisory_xact_lock_shared(one);
	END LOOP;
	IF current_setting('shardproxy.telling', true) IN ('0', 'keys') THEN
		done := set_config('shardproxy.told_0', concat(current_setting('shardproxy.told_0', true), CASE WHEN gone THEN '-"' ELSE '+"' END,
			replace(entries, '"', '""'), '"', array_to_string(list, '')), true);
	ELSE
		done := shardproxy_index.tell('shardproxy:held:' || entries, gone, list);
	END IF;
END $$;

-- await_prepared waits for the transactions that have written a table, and are prepared now. Other shards may show their work already.
-- Unless it is patient, it gives false after some 100 ms.
CREATE OR REPLACE FUNCTION shardproxy_index.await_prepared(written regclass, patient boolean) RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	parts text[];
	pause float8 := 0.001;
BEGIN
	WHILE EXISTS (SELECT FROM pg_prepared_xact()) LOOP
		parts := ARRAY(SELECT l.virtualtransaction FROM pg_locks l JOIN pg_database d ON d.oid = l.database AND d.datname = current_database()
			WHERE l.pid IS NULL AND l.relation = written AND l.mode = 'RowExclusiveLock' AND (parts IS NULL OR l.virtualtransaction = ANY (parts)));
		EXIT WHEN parts = '{}';
		IF pause >= 0.1 AND NOT patient THEN
			RETURN false;
		END IF;
		PERFORM pg_sleep(pause);
		pause := least(2 * pause, 0.1);
	END LOOP;
	RETURN true;
END $$;

-- await_barrier waits while a restore point is being set. An entry must not go before that point if its row has gone behind it.
CREATE OR REPLACE FUNCTION shardproxy_index.await_barrier() RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	LOCK TABLE shardproxy.commits IN ROW EXCLUSIVE MODE;
	PERFORM shardproxy.pass_barrier();
	RAISE SQLSTATE 'SP001'; -- it frees the lock
EXCEPTION WHEN SQLSTATE 'SP001' THEN
	NULL;
END $$;

-- make_sweep is the part of make for an index that is not DEFERRABLE. owner_of is what follows FROM in a query for the row of the entry shardproxy_given.
-- equal is the condition that the entry e has the same values. options are the SET clauses under which the table's expressions run.
CREATE OR REPLACE FUNCTION shardproxy_index.make_sweep(entries text, source regclass, owner_of text, equal text, options text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $make$
DECLARE
	name text := format('shardproxy_index.%I', entries);
	definer CONSTANT text := ' SECURITY DEFINER SET search_path = pg_catalog, pg_temp';
	answer CONSTANT text := ' RETURNS TABLE (shardproxy_at int, shardproxy_answer text, shardproxy_stored text)';
BEGIN
	-- If a value has an entry, this change adds none, and does not fail: that entry may have no row.
	PERFORM shardproxy_index.define(name || '(text[], text[], bytea) RETURNS text' || definer, format($b$
BEGIN
	PERFORM shardproxy.demand_proof($3, %2$L, array_to_string($1, '', '?'), array_to_string($2, '', '?'));
	IF $1 <> '{}' THEN
		PERFORM %1$s($1, '{}'::text[]);
	END IF;
	IF cardinality($2) = 1 AND current_setting('transaction_isolation') = 'read committed' THEN -- this needs no subtransaction
		INSERT INTO %1$s SELECT * FROM CAST($2[1] AS %1$s) ON CONFLICT DO NOTHING;
		RETURN CASE WHEN NOT FOUND THEN 'shardproxy:taken' END;
	ELSIF $2 <> '{}' THEN
		BEGIN
			PERFORM %1$s('{}'::text[], $2);
		EXCEPTION WHEN unique_violation THEN
			RETURN 'shardproxy:taken';
		END;
	END IF;
	RETURN NULL;
END $b$, name, 'change ' || entries));

	-- $1 is an action of Sweep, and $2 the text of an array. A version of an entry is its xmin, followed by the entry.
	PERFORM shardproxy_index.define(name || '(text, text)' || answer || options || ' SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off', format($b$
#variable_conflict use_column
DECLARE
	shardproxy_item text;
	shardproxy_given %1$s;
	shardproxy_lock bigint;
	shardproxy_free boolean;
	shardproxy_settled boolean;
BEGIN
	shardproxy_at := -1;
	IF $1 = 'remove' THEN
		PERFORM shardproxy_index.await_barrier();
		BEGIN
			RETURN QUERY DELETE FROM %1$s WHERE ctid = ANY (ARRAY(SELECT f.at FROM unnest($2::text[]) v, LATERAL (SELECT substr(v, strpos(v, '('))::%1$s OFFSET 0) g(entry),
				LATERAL (SELECT shardproxy_entry.ctid FROM %1$s shardproxy_entry WHERE shardproxy_entry.shardproxy_place = (g.entry).shardproxy_place
					AND shardproxy_entry *= g.entry AND shardproxy_entry.xmin = split_part(v.v, '(', 1)::xid FOR UPDATE SKIP LOCKED) f(at))) RETURNING 0, '', '';
		EXCEPTION WHEN serialization_failure THEN -- it has gone since the snapshot, or the fence has changed
			NULL;
		END;
		RETURN;
	END IF;
	FOREACH shardproxy_item IN ARRAY $2::text[] LOOP
		shardproxy_at := shardproxy_at + 1;
		IF $1 IN ('place', 'await place') THEN
			shardproxy_settled := coalesce(shardproxy_settled, shardproxy_index.await_prepared(%1$L, $1 <> 'place'));
			RETURN QUERY SELECT shardproxy_at, '', concat(e.xmin, ROW(e.*)) FROM %1$s e WHERE e.shardproxy_place = shardproxy_item::bigint
				UNION ALL SELECT shardproxy_at, 'busy', '' WHERE NOT shardproxy_settled;
			CONTINUE;
		END IF;
		shardproxy_given := shardproxy_item::%1$s;
		IF $1 = 'renew' THEN
			RETURN QUERY UPDATE %1$s shardproxy_entry SET shardproxy_key = shardproxy_key
			WHERE shardproxy_place = shardproxy_given.shardproxy_place AND shardproxy_entry *= shardproxy_given RETURNING shardproxy_at, '', '';
			CONTINUE;
		ELSIF $1 = 'read' THEN
			RETURN QUERY SELECT shardproxy_at, CASE WHEN current_setting('transaction_isolation') !~ '^read' AND age(e.xmin) <= 0 THEN 'own'
				WHEN e.shardproxy_key IS NOT DISTINCT FROM shardproxy_given.shardproxy_key THEN 'same key' ELSE '' END, concat(e.xmin, ROW(e.*))
			FROM %1$s e WHERE e.shardproxy_place = shardproxy_given.shardproxy_place AND %4$s;
			CONTINUE;
		END IF;
		shardproxy_lock := %5$s;
		shardproxy_free := CASE WHEN pg_try_advisory_lock(shardproxy_lock) THEN pg_advisory_unlock(shardproxy_lock) ELSE false END; -- no cancel can come in between
		IF NOT shardproxy_free AND $1 IN ('await', 'look') THEN
			BEGIN
				PERFORM pg_advisory_xact_lock(shardproxy_lock);
				RAISE SQLSTATE 'SP001'; -- it frees the lock
			EXCEPTION WHEN SQLSTATE 'SP001' THEN
				shardproxy_free := true;
			END;
		END IF;
		shardproxy_answer := CASE WHEN row_security_active(%2$L::regclass) THEN 'unknown' END;
		IF $1 <> 'look' AND current_setting('transaction_isolation') !~ '^read' THEN -- an old snapshot is right only about the rows that the transaction has written
			IF NOT EXISTS (SELECT FROM pg_locks l WHERE l.locktype = 'advisory' AND l.pid = pg_backend_pid() AND l.classid::bigint << 32 | l.objid::bigint = shardproxy_lock) THEN
				shardproxy_answer := 'unknown';
			END IF;
		END IF;
		WHILE shardproxy_answer IS NULL LOOP
			IF EXISTS (SELECT FROM %3$s) THEN
				shardproxy_answer := 'row';
			ELSIF shardproxy_free AND shardproxy_settled IS NULL THEN -- a writer without the lock has its entry in a part that may have committed first
				shardproxy_settled := shardproxy_index.await_prepared(%2$L, $1 IN ('await', 'look'));
			ELSE
				shardproxy_answer := CASE WHEN shardproxy_free AND shardproxy_settled THEN 'stale' ELSE 'busy' END;
			END IF;
		END LOOP;
		RETURN NEXT;
	END LOOP;
END $b$, name, source, owner_of, equal, shardproxy_index.entry_lock(entries, 'shardproxy_given')));

	PERFORM shardproxy_index.define(name || '(text, text, bytea)' || answer || definer, format($b$
BEGIN
	PERFORM shardproxy.demand_proof($3, %2$L, $1, $2);
	RETURN QUERY SELECT * FROM %1$s($1, $2);
END $b$, name, 'sweep ' || entries));
END $make$
