//! The names of the executors that can run a shard's tasks. Runs nothing. Plain values: any core.

use std::fmt;
use std::io;
use std::str::FromStr;

/// The executor whose run queue holds the tasks of a shard. Operations, timers and wakers are the same on all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ExecutorKind {
    /// The runtime's own executor: one loop over tasks and ring. Uses epoll if the host denies io_uring.
    Own,
    /// The own executor on io_uring only.
    IoUring,
    /// The own executor on epoll, with threads for files.
    Epoll,
    /// The executor of glommio. Needs io_uring and the cargo feature `glommio`.
    Glommio,
}

impl ExecutorKind {
    /// The executors that this build contains, the default one first.
    pub const COMPILED: &'static [Self] = if cfg!(feature = "glommio-default") {
        &[Self::Glommio, Self::Own, Self::IoUring, Self::Epoll]
    } else if cfg!(feature = "glommio") {
        &[Self::Own, Self::IoUring, Self::Epoll, Self::Glommio]
    } else {
        &[Self::Own, Self::IoUring, Self::Epoll]
    };

    /// Returns the name that [`from_str`](FromStr::from_str) accepts.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Own => "own",
            Self::IoUring => "io_uring",
            Self::Epoll => "epoll",
            Self::Glommio => "glommio",
        }
    }

    /// Checks that this build contains the executor.
    ///
    /// # Errors
    /// `Unsupported` (operator) if it does not. The message names the cargo feature to build with.
    pub fn require(self) -> io::Result<()> {
        if Self::COMPILED.contains(&self) {
            return Ok(());
        }
        Err(io::Error::new(
            io::ErrorKind::Unsupported,
            format!("this build has no executor \"{self}\": build it with the cargo feature \"{self}\""),
        ))
    }
}

impl Default for ExecutorKind {
    fn default() -> Self {
        Self::COMPILED[0]
    }
}

impl fmt::Display for ExecutorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The error for a name that no executor has.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown executor \"{name}\"; valid names are \"own\", \"io_uring\", \"epoll\" and \"glommio\"")]
pub struct UnknownExecutor {
    /// The unknown name.
    pub name: String,
}

impl FromStr for ExecutorKind {
    type Err = UnknownExecutor;
    fn from_str(name: &str) -> Result<Self, UnknownExecutor> {
        [Self::Own, Self::IoUring, Self::Epoll, Self::Glommio]
            .into_iter()
            .find(|kind| kind.name() == name)
            .ok_or_else(|| UnknownExecutor { name: name.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_name_of_an_executor_is_parsed() {
        for kind in [ExecutorKind::Own, ExecutorKind::IoUring, ExecutorKind::Epoll, ExecutorKind::Glommio] {
            assert_eq!(kind.to_string().parse(), Ok(kind));
        }
        assert!("Own".parse::<ExecutorKind>().is_err() && "".parse::<ExecutorKind>().is_err());
    }

    #[test]
    fn a_build_without_glommio_names_the_missing_feature() {
        let refused = ExecutorKind::Glommio.require();
        match cfg!(feature = "glommio") {
            true => assert!(refused.is_ok()),
            false => assert!(refused.expect_err("not in this build").to_string().contains("cargo feature \"glommio\"")),
        }
        assert!(ExecutorKind::Own.require().is_ok());
    }
}
