"""The access to a bucket: its owner, `ouzel doctor`, and S3 with its faults."""
