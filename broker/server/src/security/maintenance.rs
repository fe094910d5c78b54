//! Sets up a node's security at startup, and keeps it up to date from a background thread. The thread reloads files
//! that have changed, renews the node's certificate, and fetches the identity provider's keys. If any of that fails,
//! the old keys stay in use.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ouzel_security::server::bearer::KeySet;
use ouzel_security::server::ca::RENEWAL_AGE;

use crate::security::audit;
use crate::security::config::token_link;
use crate::security::keys::{KeySources, Keys};
use crate::security::node_security::{Security, SecurityMode, UpkeepRequest};

/// Time between two looks at the files.
const PAUSE: Duration = Duration::from_secs(1);
/// Times until the next fetch of the key set: after a success, after a failure, and for an unknown key.
const KEY_SET_AGE_MAX: Duration = Duration::from_secs(600);
const KEY_SET_RETRY: Duration = Duration::from_secs(5);
const KEY_SET_DEMAND_PAUSE: Duration = Duration::from_secs(60);

/// Starts the threads. `load` has made `keys` from `sources`. The threads end when the result is dropped.
pub(crate) fn start(sources: KeySources, keys: Keys, data_dir: &Path) -> io::Result<Arc<Security>> {
    keys.warning.iter().for_each(|warning| tracing::warn!("{warning}"));
    let (security, requests) = Security::with_keys(sources.config.clone(), keys)?;
    let security = Arc::new(security);
    let now = Instant::now();
    let mut maintenance = SecurityMaintenance {
        contents: Vec::new(),
        sources,
        missing_link: Some(token_link(data_dir)),
        key_set_due: now,
        next_demand: now,
        interval_end: now + audit::INTERVAL,
    };
    maintenance.contents = maintenance.sources.contents();
    // The token file may be another one now.
    let _ = fs::remove_file(token_link(data_dir));
    maintenance.link_token(&security);
    let weak = Arc::downgrade(&security);
    std::thread::Builder::new().name("security".to_owned()).spawn(move || maintenance.run(&weak, &requests))?;
    Ok(security)
}

struct SecurityMaintenance {
    sources: KeySources,
    /// The files at the last attempt to load them.
    contents: Vec<Option<Vec<u8>>>,
    /// The path of the link to the token file, until that link exists.
    missing_link: Option<PathBuf>,
    key_set_due: Instant,
    /// The earliest time at which a client can cause a fetch of the key set.
    next_demand: Instant,
    interval_end: Instant,
}

impl SecurityMaintenance {
    fn run(&mut self, security: &Weak<Security>, requests: &Receiver<UpkeepRequest>) {
        let mut waiting = None;
        while let Some(security) = security.upgrade() {
            self.link_token(&security);
            self.reload(&security);
            note_expiry(&security);
            self.fetch_key_set(&security);
            if Instant::now() >= self.interval_end {
                self.interval_end = Instant::now() + audit::INTERVAL;
                security.audit.end_interval();
                security.throttle.lock().expire(Instant::now());
            }
            security.violations.expire();
            drop((security, waiting.take()));
            match requests.recv_timeout(PAUSE) {
                Ok(UpkeepRequest::KeySet(login)) if Instant::now() >= self.next_demand => {
                    self.key_set_due = Instant::now();
                    self.next_demand = Instant::now() + KEY_SET_DEMAND_PAUSE;
                    waiting = Some(login);
                }
                Err(RecvTimeoutError::Disconnected) => return,
                _ => {}
            }
        }
    }

    fn link_token(&mut self, security: &Security) {
        if let Some(link) = self.missing_link.take_if(|_| security.mode() == SecurityMode::Enforcing)
            && let Err(error) = std::path::absolute(&self.sources.token_file).and_then(|file| symlink(file, &link))
        {
            tracing::warn!(
                path = %link.display(), %error,
                "could not create a symlink to the token file: pass --token-file to ouzel commands"
            );
        }
    }

    fn reload(&mut self, security: &Security) {
        let old = security.keys().expect("only a node with a token has this thread");
        let contents = self.sources.contents();
        // A clock that has jumped back makes the certificate invalid too.
        if contents == self.contents && old.issued_at.elapsed().is_ok_and(|age| age < RENEWAL_AGE) {
            return;
        }
        self.contents = contents;
        // A broken certificate must not keep a revoked token valid.
        let files = self.sources.read_certificates();
        let fault = files.as_ref().err().map(|error| format!("still using the old certificates: {error}"));
        note(security, "certificates", fault.map_or(Ok(()), Err));
        let loaded = self.sources.load(files.unwrap_or_else(|_| old.files.clone())).map(|keys| {
            tracing::info!(tokens = ?keys.keyring.tokens(), "reloaded the token and certificates");
            keys.warning.iter().for_each(|warning| tracing::warn!("{warning}"));
            security.replace_keys(keys);
        });
        note(security, "token", loaded.map_err(|error| format!("still using the old token and certificates: {error}")));
    }

    fn fetch_key_set(&mut self, security: &Security) {
        let Some(bearer) = self.sources.config.bearer.as_ref().filter(|_| Instant::now() >= self.key_set_due) else {
            return;
        };
        let json = match bearer.key_set_url.strip_prefix("file:") {
            Some(path) => fs::read(path).map_err(|error| error.to_string()),
            None => (bearer.fetch)(&bearer.key_set_url),
        };
        let fetched = json.and_then(|json| KeySet::parse(&json).map_err(|error| error.to_string()));
        self.key_set_due = Instant::now() + if fetched.is_ok() { KEY_SET_AGE_MAX } else { KEY_SET_RETRY };
        let stored = fetched.map(|keys| *security.key_set.write() = Arc::new(keys));
        note(
            security,
            "key set",
            stored.map_err(|error| format!("cannot read sasl.oauthbearer.jwks.endpoint.url: {error}")),
        );
    }
}

fn note_expiry(security: &Security) {
    let fault = |expiry| {
        Err(format!("a certificate in tls.cert.file {expiry}: replace the file, which is reloaded automatically"))
    };
    note(security, "expiry", security.certificate_expiry().map_or(Ok(()), fault));
}

/// Keeps a fault for the status, and logs it once.
fn note(security: &Security, subject: &'static str, outcome: Result<(), String>) {
    let mut faults = security.faults.lock();
    match outcome {
        Ok(()) => drop(faults.remove(subject)),
        Err(fault) if faults.get(subject) == Some(&fault) => {}
        Err(fault) => {
            tracing::warn!("{fault}");
            faults.insert(subject, fault);
        }
    }
}
