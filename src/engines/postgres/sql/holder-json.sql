-- A holder's details as a JSON string of hexadecimal digits. 'null' if they are long, which an election's value makes them.
CREATE OR REPLACE FUNCTION holdfast.holder_json_v2(p_details bytea) RETURNS text LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN length(p_details) <= 420 THEN '"' || encode(p_details, 'hex') || '"' ELSE 'null' END
$$;
