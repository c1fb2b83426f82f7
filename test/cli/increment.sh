# Increments the number in $1/count, slowly enough to be killed midway. The file holds the number and, one per line, the
# token of each increment. It is replaced by rename, so the two always agree. $2: seconds of work.
# An overlapping run, or a process left by an earlier one, is detected because it holds the lock on $1/inside.
exec 9>>"$1/inside"
flock -n 9 || echo "$HOLDFAST_TOKEN" >>"$1/overlaps"
echo "begins $$ $HOLDFAST_TOKEN"
{
  read -r number
  tokens=$(cat)
} <"$1/count"
sleep "$2"
{
  echo $((number + 1))
  [ -z "$tokens" ] || echo "$tokens"
  echo "$HOLDFAST_TOKEN"
} >"$1/draft.$$"
mv "$1/draft.$$" "$1/count"
echo "done $HOLDFAST_TOKEN"
