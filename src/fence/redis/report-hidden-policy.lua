-- Part of guarded.lua, together with detect-policy.lua.
-- Returns 'HOLDFAST_HIDDEN_POLICY' and the body's result if the policy could not be read. An error reply would make the
-- client send the write again, after later ones.

local isError = type(result) == 'table' and result.err
if isPolicyHidden and not isError then return { 'HOLDFAST_HIDDEN_POLICY', result } end
