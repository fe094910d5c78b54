//! The producer as a `Sink`.
//!
//! A sink must take a record without waiting. If the buffer is full or the topic is new, a task waits with the record.
//! A stored future would not do: if the program stopped polling it, the record would never be sent, and its place in
//! the queue for capacity would block all clones.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Sink};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::Producer;
use crate::error::ClientError;
use crate::record::Record;

/// The state of one clone of a producer.
#[derive(Default)]
pub(super) struct SinkState {
    /// The task that waits with a record, and a channel that closes at its end.
    waiting: Option<(JoinHandle<()>, watch::Receiver<()>)>,
    /// The flush in progress. The lock only makes the producer `Sync`.
    flush: Mutex<Option<BoxFuture<'static, ()>>>,
    /// Set if a record was taken since that flush began.
    has_new_records: AtomicBool,
}

impl SinkState {
    /// Waits until a further record can be taken without overtaking one of the sink.
    pub(super) async fn before_enqueue(&self) {
        self.has_new_records.store(true, Ordering::Relaxed);
        self.until_taken().await;
    }

    /// Waits until all records of the sink are in the buffer or have failed.
    pub(super) async fn until_taken(&self) {
        if let Some((_, ended)) = &self.waiting {
            // Nothing is ever sent, so this returns when the channel closes.
            let _ = ended.clone().changed().await;
        }
    }

    fn poll_taken(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some((task, _)) = &mut self.waiting {
            // The task has left its error with the accumulator.
            let _ = ready!(task.poll_unpin(context));
            self.waiting = None;
        }
        Poll::Ready(())
    }
}

impl<'a> Sink<Record<'a>> for Producer {
    type Error = ClientError;

    fn poll_ready(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        ready!(self.sink.poll_taken(context));
        Poll::Ready(self.report_failure())
    }

    fn start_send(mut self: Pin<&mut Self>, record: Record<'a>) -> Result<(), ClientError> {
        assert!(self.sink.waiting.is_none(), "`poll_ready` comes before `start_send`");
        *self.sink.has_new_records.get_mut() = true;
        if self.handle.try_enqueue(&record)?.is_some() {
            return Ok(());
        }
        let handle = Arc::clone(&self.handle);
        let record = record.into_owned();
        let (running, ended) = watch::channel(());
        let task = tokio::spawn(async move {
            if let Err(error) = handle.enqueue(record).await {
                handle.shared.accumulator.lock().refused(error);
            }
            drop(running);
        });
        self.sink.waiting = Some((task, ended));
        Ok(())
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        let Producer { handle, sink, .. } = &mut *self;
        ready!(sink.poll_taken(context));
        let flush = sink.flush.get_mut();
        // A flush that the program has given up does not cover later records.
        if std::mem::take(sink.has_new_records.get_mut()) {
            *flush = None;
        }
        let begin = || {
            let handle = Arc::clone(handle);
            async move { handle.flush().await }.boxed()
        };
        ready!(flush.get_or_insert_with(begin).poll_unpin(context));
        *flush = None;
        Poll::Ready(self.report_failure())
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        self.poll_flush(context)
    }
}
