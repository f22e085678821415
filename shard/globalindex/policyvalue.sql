-- policy_value gives a policy a value that the proxy has read on other shards for the current statement (router.PolicyValue). sample is a NULL of its type.
-- Without a proven value for the current role it fails, so that a policy never decides by the rows of one shard.
CREATE OR REPLACE FUNCTION shardproxy_index.policy_value(name text, sample anyelement) RETURNS anyelement
LANGUAGE plpgsql STABLE PARALLEL RESTRICTED SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	given text := current_setting('shardproxy.policy_values', true);
	known jsonb := nullif(split_part(given, ' ', 2), '');
BEGIN
	IF (known ? name AND known ->> 'role' = encode(convert_to(current_user, 'UTF8'), 'hex') AND pg_trigger_depth() = 0) IS NOT TRUE THEN
		RAISE EXCEPTION USING ERRCODE = '0A000', MESSAGE = 'a policy needs rows of other shards, which cannot be read in this place',
			HINT = 'Use the table in a statement of the client that names no shard. Let a trigger, view or SECURITY DEFINER function use it as a role that bypasses the policy.';
	END IF;
	IF pg_typeof(sample)::text ~ '^(date|time|ts)' AND current_setting('datestyle') !~ '^ISO'
		OR pg_typeof(sample)::text ~ '^(real|double)' AND current_setting('extra_float_digits')::int < 1 THEN
		RAISE EXCEPTION USING ERRCODE = '0A000', MESSAGE = 'a policy gets a value from other shards as text, which is not exact with these settings',
			HINT = 'SET datestyle = ISO and extra_float_digits = 1.';
	END IF;
	PERFORM shardproxy.demand_proof(decode(split_part(given, ' ', 1), 'hex'), 'policy values', split_part(given, ' ', 2), '');
	RETURN convert_from(decode(known ->> name, 'hex'), 'UTF8');
END $$
