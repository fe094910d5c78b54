# Removes nodes through one that stays, and prefers a ready one. Arguments: --from-id, and the admin ports to try.
# Only the search is repeated. A second `shrink` would begin a removal again that an operator has cancelled.
from_id=$1
shift
for condition in --wait=0 --wait=5 --local; do
  for admin in "$@"; do
    ouzel health "$condition" --admin="$admin" && exec ouzel cluster shrink --from-id="$from_id" --admin="$admin"
  done
done
echo "none of the nodes that stay responds; if the number of replicas does not fall, repeat with --no-hooks" >&2
exit 1
