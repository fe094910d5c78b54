//! Runs targets on stable: existing inputs, or a campaign of random mutations. Reports failures.
//!
//! Never retries or hides a failure: the first broken promise ends a campaign, and the report has everything that
//! reproduces it. The inputs of a campaign depend only on its seed, the target's name and the corpus. Runs on any
//! thread.

use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::corpus::Input;
use crate::mutate::mutate;
use crate::targets::Target;

/// Environment variable with the seed of a campaign, in decimal.
pub const SEED_VARIABLE: &str = "OUZEL_FUZZ_SEED";

/// Environment variable with a factor for the rounds of every campaign.
pub const TIMES_VARIABLE: &str = "OUZEL_FUZZ_TIMES";

/// Default seed. It is fixed, so that a test run never fails by chance. `ci/fuzz` draws a seed.
const SEED_DEFAULT: u64 = 1;

/// Largest part of an input that a report shows, in bytes.
const SHOWN_BYTES_MAX: usize = 4096;

/// Seed and length of a campaign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Campaign {
    /// Seed of all random choices.
    pub seed: u64,
    /// Factor for [`Target::rounds`].
    pub times: u32,
}

impl Campaign {
    /// Returns the campaign that the environment variables describe.
    ///
    /// # Panics
    /// If a variable is not a number, so that the mistake is noticed at once.
    pub fn from_environment() -> Campaign {
        let number = |name: &str| {
            let text = std::env::var(name).ok()?;
            Some(text.parse::<u64>().unwrap_or_else(|error| panic!("{name}={text}: {error}")))
        };
        let times = number(TIMES_VARIABLE).map_or(1, |times| u32::try_from(times).unwrap_or(u32::MAX));
        Campaign { seed: number(SEED_VARIABLE).unwrap_or(SEED_DEFAULT), times }
    }
}

/// An input that broke a promise.
#[derive(Clone, Debug)]
pub struct Failure {
    /// Name of the target.
    pub target: &'static str,
    /// Message of the target's panic.
    pub what: String,
    /// Origin of the input, and how to create it again.
    pub origin: String,
    /// The input.
    pub input: Vec<u8>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.target, self.what)?;
        writeln!(f, "input: {}", self.origin)?;
        write!(f, "{} bytes: ", self.input.len())?;
        for byte in self.input.iter().take(SHOWN_BYTES_MAX) {
            write!(f, "{byte:02x}")?;
        }
        if self.input.len() > SHOWN_BYTES_MAX { f.write_str("...") } else { Ok(()) }
    }
}

/// Runs one input. Returns whether the parser accepted it.
pub fn check(target: &Target, input: &[u8]) -> Result<bool, String> {
    catch_unwind(AssertUnwindSafe(|| (target.run)(input))).map_err(|panic| message(panic.as_ref()))
}

fn message(panic: &(dyn Any + Send)) -> String {
    match (panic.downcast_ref::<String>(), panic.downcast_ref::<&str>()) {
        (Some(text), _) => text.clone(),
        (None, Some(text)) => (*text).to_owned(),
        (None, None) => "a panic without a text".to_owned(),
    }
}

/// Runs every input unchanged. Returns how many the parser accepted.
pub fn replay(target: &Target, corpus: &[Input]) -> Result<usize, Failure> {
    let mut accepted = 0;
    for Input { name, bytes } in corpus {
        let origin = || format!("tools/fuzz/corpus/{}/{name}", target.name);
        accepted += usize::from(check(target, bytes).map_err(|what| Failure {
            target: target.name,
            what,
            origin: origin(),
            input: bytes.clone(),
        })?);
    }
    Ok(accepted)
}

/// Runs mutations of the corpus. Their number depends on the target and the campaign. Returns how many the parser
/// accepted.
pub fn campaign(target: &Target, corpus: &[Input], campaign: Campaign) -> Result<usize, Failure> {
    assert!(!corpus.is_empty(), "target {} has no corpus to start from", target.name);
    let mut rng = SmallRng::seed_from_u64(campaign.seed ^ u64::from(crc32c::crc32c(target.name.as_bytes())));
    let mut accepted = 0;
    for round in 0..u64::from(target.rounds) * u64::from(campaign.times) {
        let [input, other] = [(); 2].map(|()| &corpus[rng.random_range(0..corpus.len())]);
        let bytes = mutate(&mut rng, &input.bytes, &other.bytes);
        accepted += usize::from(check(target, &bytes).map_err(|what| Failure {
            target: target.name,
            what,
            origin: format!(
                "round {round} of {SEED_VARIABLE}={} {TIMES_VARIABLE}={}, from {}",
                campaign.seed, campaign.times, input.name
            ),
            input: bytes,
        })?);
    }
    Ok(accepted)
}
