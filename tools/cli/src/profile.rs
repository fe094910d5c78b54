//! Connection profiles: the named addresses and credentials of clusters, stored in `~/.config/ouzel/profiles.toml`.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::environment::variable;
use crate::login::LoginArgs;

/// Returns the brokers and the login of a profile, without additions from the environment.
pub(crate) fn stored(name: &str) -> Result<(Option<String>, LoginArgs)> {
    let Profile { bootstrap, login, .. } = Profiles::read()?.get(name)?.clone();
    Ok((bootstrap, login))
}

/// Returns the names of all profiles.
pub(crate) fn names() -> Result<Vec<String>> {
    Ok(Profiles::read()?.profiles.into_keys().collect())
}

/// The content of the file.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Profiles {
    pub(crate) current: Option<String>,
    pub(crate) profiles: BTreeMap<String, Profile>,
}

#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Profile {
    pub(crate) bootstrap: Option<String>,
    pub(crate) admin: Option<String>,
    #[serde(default, skip_serializing_if = "LoginArgs::is_empty")]
    pub(crate) login: LoginArgs,
}

impl Profiles {
    pub(crate) fn read() -> Result<Profiles> {
        // A service may have no home directory, or one that it cannot enter.
        let Some(path) = path().filter(|path| path.exists()) else { return Ok(Profiles::default()) };
        read_toml(&path)
    }

    /// Replaces the file. Only its owner can read it, because it may hold passwords.
    pub(crate) fn write(&self) -> Result<()> {
        let path = path().context("there is no directory for profiles; set HOME or XDG_CONFIG_HOME")?;
        let text = toml::to_string(self)?;
        let replace = || {
            let path = path.canonicalize().unwrap_or_else(|_| path.clone());
            let directory = path.with_file_name("");
            std::fs::create_dir_all(&directory)?;
            // A temporary file has the mode 0600.
            let mut draft = tempfile::NamedTempFile::new_in(directory)?;
            draft.write_all(text.as_bytes())?;
            draft.persist(path).map_err(|refused| refused.error)
        };
        replace().map(drop).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Returns the name of the profile that applies when a command specifies no cluster.
    pub(crate) fn active(&self) -> Option<String> {
        variable("OUZEL_PROFILE").or(self.current.clone())
    }

    pub(crate) fn get(&self, name: &str) -> Result<&Profile> {
        self.profiles.get(name).with_context(|| format!("profile {name} does not exist; see `ouzel profile list`"))
    }
}

pub(crate) fn read_toml<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    toml::from_str(&text).map_err(|error| {
        let line = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default().split('\n').count();
        anyhow!("{}:{line}: {}; correct or delete the file", path.display(), error.message())
    })
}

fn path() -> Option<PathBuf> {
    let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")? + "/.config"))?;
    Some(PathBuf::from(config).join("ouzel/profiles.toml"))
}
