//! The sending side of a connection: whole messages, one after another, from memory that the operation owns. Stays on
//! its core.

use std::io;
use std::mem;
use std::rc::Rc;

use super::{SocketState, errors};
use crate::outgoing::{Outgoing, SendPosition};
use crate::ring::ops::Op;

/// A guard that marks the sending side as broken unless the send reaches its end.
struct BreakOnDrop<'a>(&'a SocketState);

impl Drop for BreakOnDrop<'_> {
    fn drop(&mut self) {
        self.0.send_broken.set(true);
    }
}

impl SocketState {
    /// Sends all of `outgoing` and returns it unchanged.
    pub(super) async fn send_outgoing(self: &Rc<Self>, mut outgoing: Outgoing) -> (io::Result<()>, Outgoing) {
        if outgoing.is_empty() {
            return (Ok(()), outgoing);
        }
        let _turn = self.send_turn.acquire(1).await;
        if let Err(error) = self.check_send() {
            return (Err(error), outgoing);
        }
        let unfinished = BreakOnDrop(self);
        let mut progress = SendPosition::default();
        while !outgoing.is_sent(progress) {
            let result;
            (result, outgoing) = self.driver.start(Op::send(self, outgoing, progress)).await;
            match result {
                Ok(0) => return (Err(io::ErrorKind::WriteZero.into()), outgoing),
                Ok(count) => outgoing.advance(&mut progress, count),
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
                Err(error) => return (Err(error), outgoing),
            }
        }
        mem::forget(unfinished);
        (Ok(()), outgoing)
    }

    fn check_send(&self) -> io::Result<()> {
        if self.send_broken.get() {
            return Err(errors::send_broken());
        }
        Ok(())
    }
}
