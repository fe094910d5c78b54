//! Remembers how far a connection's SASL exchange has got, since it spans several requests. `sasl.rs` drives the
//! exchange.

use std::cell::{Cell, RefCell};

use ouzel_security::sasl::Mechanism;
use ouzel_security::server::login::Exchange;

#[derive(Default)]
pub(crate) struct Login {
    pub(super) stage: RefCell<AuthenticationStage>,
    /// The mechanism of the first authentication. A renewal must use the same.
    pub(super) mechanism: Cell<Option<Mechanism>>,
}

#[derive(Default)]
pub(super) enum AuthenticationStage {
    /// A handshake may come.
    #[default]
    Idle,
    /// The next message of the client is due. `is_bare` is set if it has no header.
    Running { exchange: Box<Exchange>, is_bare: bool },
    /// The connection ends when the response is sent.
    Failed,
}

impl Login {
    /// Returns whether the connection must read no further request.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(*self.stage.borrow(), AuthenticationStage::Failed)
    }

    /// Returns whether the next frame is a message of the mechanism, without a header.
    pub(super) fn is_bare(&self) -> bool {
        matches!(*self.stage.borrow(), AuthenticationStage::Running { is_bare: true, .. })
    }
}
