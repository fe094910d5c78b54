//! `ouzel produce --transactional-id ID`: sends the whole input in one transaction. Decides and reports its outcome.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use ouzel_client::{Client, ClientError, CommitError, ErrorCode, ProducerConfig, Transaction};
use tokio::time::{sleep, timeout};

use super::sink::Sink;
use crate::interrupt::Interrupt;
use crate::refusal::explained;

/// Time between the end of the input and the commit. Ctrl-C also ends the writer of a pipe, and the end of the input
/// may arrive before the signal.
const SIGNAL_WAIT: Duration = Duration::from_millis(50);
/// Time for the coordinator to confirm an abort.
const ABORT_WAIT_MAX: Duration = Duration::from_secs(5);

/// Runs `send` in a transaction, and commits it. Aborts it if `send` fails, or at a signal.
pub(super) async fn in_transaction<T>(
    client: &Client,
    id: &str,
    config: ProducerConfig,
    send: impl AsyncFnOnce(Sink<'_>) -> Result<T>,
) -> Result<T> {
    let limit = config.transaction_timeout;
    let mut producer = client.transactional_producer(id, config).await.map_err(|error| match error.code() {
        Some(ErrorCode::InvalidTransactionTimeout) => {
            anyhow!(error).context(format!("the broker rejected a timeout of {limit:?}"))
        }
        _ => error.into(),
    })?;
    let interrupt = Interrupt::watch()?;
    let transaction = producer.begin();
    let sending = async {
        let sent = send(Sink::Transaction(&transaction)).await?;
        sleep(SIGNAL_WAIT).await;
        Ok(sent)
    };
    let sent = tokio::select! {
        biased;
        () = interrupt.signalled() => Err(anyhow!("interrupted by a signal")),
        sent = sending => sent,
    };
    interrupt.note_printed();
    match sent {
        Ok(sent) => commit(transaction, id, limit).await.map(|()| sent),
        Err(error) => {
            let outcome = abort(transaction, id).await;
            let is_aborted = error.downcast_ref().is_some_and(is_aborted_by_broker);
            Err(if is_aborted { aborted_by_broker(id, limit) } else { error.context(outcome) })
        }
    }
}

/// Returns whether an error means a timeout, an operator's abort or a new producer. The codes do not tell these apart.
pub(super) fn is_aborted_by_broker(error: &ClientError) -> bool {
    use ErrorCode::{InvalidProducerEpoch, InvalidTransactionState, ProducerFenced};
    error.is_fenced() || matches!(error.code(), Some(InvalidProducerEpoch | ProducerFenced | InvalidTransactionState))
}

fn aborted_by_broker(id: &str, limit: Duration) -> anyhow::Error {
    anyhow!(
        "transaction {id} was aborted by its timeout of {limit:?}, by an operator, or by another producer with this \
         id; raise --transaction-timeout, or give each producer its own --transactional-id"
    )
}

async fn commit(transaction: Transaction<'_>, id: &str, limit: Duration) -> Result<()> {
    match transaction.commit().await {
        Ok(()) => Ok(()),
        Err(CommitError::Aborted(reason)) if !is_aborted_by_broker(&reason) => {
            bail!("transaction {id} was aborted: {}", explained(&reason))
        }
        Err(CommitError::Aborted(_)) => Err(aborted_by_broker(id, limit)),
        Err(CommitError::Fenced) => bail!(
            "{}; if a connection broke during the commit, it may have been committed first: read the topic before \
             you send the records again",
            aborted_by_broker(id, limit)
        ),
        Err(CommitError::Unknown(pending)) => bail!(
            "cannot tell whether transaction {id} was committed: {}; `ouzel transaction describe {id}` shows its \
             state",
            pending.error()
        ),
        Err(error) => Err(error.into()),
    }
}

/// Aborts a transaction. Returns its outcome, for the beginning of an error.
async fn abort(transaction: Transaction<'_>, id: &str) -> String {
    match timeout(ABORT_WAIT_MAX, transaction.abort()).await {
        Ok(Ok(())) => format!("transaction {id} was aborted"),
        Ok(Err(error)) if error.is_fenced() => format!("transaction {id} was aborted"),
        _ => format!("transaction {id} was not committed, and may hold back consumers until its timeout"),
    }
}
