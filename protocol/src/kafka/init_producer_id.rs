//! InitProducerId (key 22): an id for an idempotent or transactional producer. Owns its layout. Any core.
//!
//! Changes by version: 2 flexible; 3 a producer can ask for a higher epoch (KIP-360); 4 PRODUCER_FENCED instead of
//! INVALID_PRODUCER_EPOCH; 5 transactions of KIP-890.

use super::error::KafkaError;
use super::table::structures;

structures! {
    /// The producer that wants an id.
    InitProducerIdRequest<'a> {
        /// Transactional id; null for a producer that is only idempotent.
        transactional_id: Option<&'a str> => 0.., default Some("");
        /// Time after which an idle transaction is aborted, in ms.
        transaction_timeout_ms: i32 => 0..;
        /// Id that the producer has and whose epoch it wants to raise; -1 for a new id.
        producer_id: i64 => 3.., default -1;
        /// Epoch that the producer has; -1 for a new id.
        producer_epoch: i16 => 3.., default -1;
    }

    /// The id and epoch of the producer.
    InitProducerIdResponse {
        throttle_time_ms: i32 => 0.., ignorable true;
        error_code: KafkaError => 0..;
        /// Id of the producer; -1 after an error.
        producer_id: i64 => 0.., default -1;
        producer_epoch: i16 => 0..;
    }
}
