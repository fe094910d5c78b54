# The topics that test_terraform.py manages in addition to the example in the documentation.
variable "topics" {
  type = map(object({ partitions = number, factor = number, config = map(string) }))
}

resource "kafka_topic" "topics" {
  for_each           = var.topics
  name               = each.key
  partitions         = each.value.partitions
  replication_factor = each.value.factor
  config             = each.value.config
}
