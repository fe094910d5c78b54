//! WriteTxnMarkers (27), DescribeTransactions (65) and ListTransactions (66): the requests of operators about
//! transactions. Owns their layouts. Any core.
//!
//! Changes by version. WriteTxnMarkers since 1: 2 the transaction protocol. ListTransactions: 1 a shortest duration
//! (KIP-994); 2 a pattern of ids (KIP-1152).

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;
use super::transactions::{TransactionTopic, TransactionTopicResponse};

structures! {
    /// The transactions to end.
    WriteTxnMarkersRequest<'a> {
        markers: Array<'a, WritableMarker<'a>> => 0..;
    }

    /// One transaction, with some of its partitions.
    WritableMarker<'a> {
        producer_id: i64 => 0..;
        producer_epoch: i16 => 0..;
        /// Whether to commit. Otherwise the transaction aborts.
        committed: bool => 0..;
        topics: Array<'a, TransactionTopic<'a>> => 0..;
        coordinator_epoch: i32 => 0..;
        transaction_version: i8 => 2.., ignorable true;
    }

    /// The result for each transaction.
    WriteTxnMarkersResponse<'a> {
        markers: Array<'a, WritableMarkerResponse<'a>> => 0..;
    }

    /// The results for one transaction.
    WritableMarkerResponse<'a> {
        producer_id: i64 => 0..;
        topics: Array<'a, TransactionTopicResponse<'a>> => 0..;
    }
}

structures! {
    /// The transactional ids to describe.
    DescribeTransactionsRequest<'a> {
        transactional_ids: Array<'a, &'a str> => 0..;
    }

    /// The state of each id.
    DescribeTransactionsResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        transactions: Array<'a, DescribedTransaction<'a>> => 0..;
    }

    /// The state of one transactional id.
    DescribedTransaction<'a> {
        error_code: KafkaError => 0..;
        transactional_id: &'a str => 0..;
        /// The name of a [`TransactionPhase`](crate::TransactionPhase).
        state: &'a str => 0..;
        timeout_ms: i32 => 0..;
        /// Start of the transaction in milliseconds since 1970; -1 if there is none.
        start_time_ms: i64 => 0..;
        producer_id: i64 => 0..;
        producer_epoch: i16 => 0..;
        topics: Array<'a, TransactionTopic<'a>> => 0..;
    }
}

structures! {
    /// The conditions for the transactional ids to list. An empty list is no condition.
    ListTransactionsRequest<'a> {
        state_filters: Array<'a, &'a str> => 0..;
        producer_id_filters: Array<'a, i64> => 0..;
        /// Lists only transactions that have run for longer, in ms; -1 for all.
        duration_filter: i64 => 1.., default -1;
        /// A regular expression that matches the whole id; null or empty for all.
        transactional_id_pattern: Option<&'a str> => 2.., default None;
    }

    /// The transactional ids of the coordinators on one node.
    ListTransactionsResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        error_code: KafkaError => 0..;
        unknown_state_filters: Array<'a, &'a str> => 0..;
        transactions: Array<'a, ListedTransaction<'a>> => 0..;
    }

    /// One transactional id.
    ListedTransaction<'a> {
        transactional_id: &'a str => 0..;
        producer_id: i64 => 0..;
        /// The name of a [`TransactionPhase`](crate::TransactionPhase).
        state: &'a str => 0..;
    }
}
