-- Gives the routines of format 2 the owner and the grantees of their counterparts in format 1. Otherwise they would have the
-- default privileges of the role that runs this script, which may lock the application out. A new installation has no counterparts.
DO $$
DECLARE
  routine record;
  grantee record;
BEGIN
  FOR routine IN
    SELECT added.oid::regprocedure AS signature, added.proowner AS owner, model.proowner AS model_owner,
      coalesce(model.proacl, acldefault('f', model.proowner)) AS model_acl
    FROM pg_proc AS added JOIN pg_proc AS model USING (pronamespace)
    WHERE pronamespace = (SELECT typnamespace FROM pg_type WHERE oid = pg_typeof(NULL::holdfast.names))
      AND added.proname IN ('configure_v2', 'name_row_v2', 'holder_json_v2', 'wake_v2', 'advance_queue_v2', 'look_ahead_v2',
        'join_queue_v2', 'leave_queue_v2', 'renew_v2', 'evict_v2', 'survive_truncate_v2', 'is_listening_v2', 'listening_since_v2')
      AND CASE added.proname
        WHEN 'renew_v2' THEN model.proname = 'renew_v1'
        WHEN 'evict_v2' THEN model.proname = 'evict_v1'
        -- Any procedure may call the functions.
        ELSE model.proname IN ('request_v1', 'release_v1', 'renew_v1', 'evict_v1') END
  LOOP
    IF routine.owner <> routine.model_owner THEN
      BEGIN
        EXECUTE format('ALTER ROUTINE %s OWNER TO %s', routine.signature, routine.model_owner::regrole);
      EXCEPTION WHEN insufficient_privilege THEN
        NULL; -- The owner may not create objects in the schema. The grants below include it.
      END;
    END IF;
    FOR grantee IN
      SELECT CASE WHEN acl.grantee = 0 THEN 'PUBLIC' ELSE acl.grantee::regrole::text END AS name FROM aclexplode(routine.model_acl) AS acl
      WHERE acl.grantee NOT IN (SELECT (aclexplode(coalesce(proacl, acldefault('f', proowner)))).grantee FROM pg_proc WHERE oid = routine.signature)
    LOOP
      EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO %s', routine.signature, grantee.name);
    END LOOP;
  END LOOP;
END $$;
