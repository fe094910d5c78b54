//! DescribeProducers (key 61): the idempotent producers that a partition remembers. Owns its layout. Any core.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

structures! {
    /// The partitions whose producers to describe.
    DescribeProducersRequest<'a> {
        topics: Array<'a, ProducersTopic<'a>> => 0..;
    }

    /// Partitions of one topic.
    ProducersTopic<'a> {
        name: &'a str => 0..;
        partition_indexes: Array<'a, i32> => 0..;
    }

    /// The producers of each partition.
    DescribeProducersResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        topics: Array<'a, ProducersTopicResponse<'a>> => 0..;
    }

    /// Producers of one topic.
    ProducersTopicResponse<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, ProducersPartition<'a>> => 0..;
    }

    /// Producers of one partition.
    ProducersPartition<'a> {
        partition_index: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default None;
        active_producers: Array<'a, ActiveProducer> => 0..;
    }

    /// One producer.
    ActiveProducer {
        producer_id: i64 => 0..;
        producer_epoch: i32 => 0..;
        /// Sequence of the producer's last record; -1 if not known.
        last_sequence: i32 => 0.., default -1;
        /// Timestamp of the producer's last batch; -1 if not known.
        last_timestamp: i64 => 0.., default -1;
        /// Epoch of the coordinator of the producer's transactions.
        coordinator_epoch: i32 => 0..;
        /// First offset of the producer's open transaction; -1 for none.
        current_txn_start_offset: i64 => 0.., default -1;
    }
}
