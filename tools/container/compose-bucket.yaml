# Gives the node of compose.yaml a bucket for backups and tiered topics. The values come from the environment:
#   docker compose -f compose.yaml -f compose-bucket.yaml up --wait
# See docs/reference/bucket.md.
services:
  ouzel:
    environment:
      OUZEL_REMOTE_STORAGE_URL: ${BUCKET_URL:?set it to s3://BUCKET/PREFIX}
      AWS_ACCESS_KEY_ID: ${AWS_ACCESS_KEY_ID:?set it to the id of the access key}
      AWS_SECRET_ACCESS_KEY: ${AWS_SECRET_ACCESS_KEY:?set it to the secret of the access key}
      AWS_REGION: ${AWS_REGION:-us-east-1}
      # Only a store other than Amazon's needs it.
      AWS_ENDPOINT_URL: ${AWS_ENDPOINT_URL:-}
