//! The receiver of the records of `ouzel produce`, with or without a transaction.

use ouzel_client::{ClientError, Delivery, Producer, ProducerStatistics, Record, Transaction};

/// A producer, or an open transaction.
pub(super) enum Sink<'a> {
    Plain(Producer),
    Transaction(&'a Transaction<'a>),
}

impl Sink<'_> {
    pub(super) async fn enqueue(&self, record: Record<'_>) -> Result<Delivery, ClientError> {
        match self {
            Sink::Plain(producer) => producer.enqueue(record).await,
            Sink::Transaction(transaction) => transaction.enqueue(record).await,
        }
    }

    pub(super) async fn flush(&self) -> Result<(), ClientError> {
        match self {
            Sink::Plain(producer) => producer.flush().await,
            Sink::Transaction(transaction) => transaction.flush().await,
        }
    }

    pub(super) fn statistics(&self) -> ProducerStatistics {
        match self {
            Sink::Plain(producer) => producer.statistics(),
            Sink::Transaction(transaction) => transaction.statistics(),
        }
    }
}
