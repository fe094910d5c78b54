//! Puts one subject at a time into IMPORT mode, in which a registry accepts ids, and restores its mode afterwards.

use anyhow::{Result, anyhow};
use ouzel_schemas::Mode;

use super::client::Registry;
use super::rejection::status_of;

/// The switch for one registry. Dropping it does not restore the mode, so call [`ImportMode::restore`].
pub(crate) struct ImportMode<'a> {
    target: &'a Registry,
    /// The mode of the subjects that have none of their own.
    pub(super) default_mode: Mode,
    switched: Option<SwitchedSubject>,
}

/// A subject that we have put into IMPORT mode.
struct SwitchedSubject {
    subject: String,
    /// The mode that it had of its own.
    previous: Option<Mode>,
}

impl<'a> ImportMode<'a> {
    pub(crate) fn new(target: &'a Registry, default_mode: Mode) -> Self {
        ImportMode { target, default_mode, switched: None }
    }

    /// Puts a subject into IMPORT mode, unless it is in one of the modes that suffice for the next change.
    pub(crate) async fn enter(&mut self, subject: &str, sufficient: &[Mode]) -> Result<()> {
        if self.switched.as_ref().is_some_and(|switched| switched.subject == subject) {
            return Ok(());
        }
        self.restore().await?;
        let previous = self.target.mode(Some(subject)).await?;
        if sufficient.contains(&previous.unwrap_or(self.default_mode)) {
            return Ok(());
        }

        let outcome = self.target.set_mode(Some(subject), Mode::Import, true).await;
        // After any other failure, the mode may have changed all the same.
        let is_rejected = outcome.as_ref().err().and_then(status_of).is_some_and(|status| status.is_client_error());
        if !is_rejected {
            self.switched = Some(SwitchedSubject { subject: subject.to_owned(), previous });
        }
        outcome
    }

    /// Gives the subject that was switched its previous mode back.
    pub(crate) async fn restore(&mut self) -> Result<()> {
        let Some(SwitchedSubject { subject, previous }) = &self.switched else { return Ok(()) };
        let outcome = match previous {
            Some(mode) => self.target.set_mode(Some(subject), *mode, false).await,
            None => self.target.reset_mode(Some(subject)).await,
        };
        // The error gets a new type, so that it ends the copy instead of counting as a problem of the next version.
        outcome.map_err(|error| {
            anyhow!("subject {subject} may still be in IMPORT mode, which `ouzel schema config` can change: {error:#}")
        })?;
        self.switched = None;
        Ok(())
    }
}
