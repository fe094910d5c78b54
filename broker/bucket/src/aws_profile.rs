//! Reads AWS's credentials and configuration files. The credentials are read for every request, so a new key needs no
//! restart.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;

const FILE_BYTES_MAX: u64 = 64 * 1024;
pub(crate) const DEFAULT_PROFILE: &str = "default";

/// One profile in a file that has the format of `~/.aws/credentials` or `~/.aws/config`. Lines outside of all sections
/// belong to the default profile, so a file of environment variables works too.
#[derive(Clone, Debug)]
pub(crate) struct AwsProfile {
    pub(crate) path: PathBuf,
    pub(crate) name: String,
}

impl AwsProfile {
    /// Returns the value of a setting, or `None` if the file or the setting is missing.
    pub(crate) fn value(&self, key: &str) -> Option<String> {
        find(&read_small(&self.path).ok()?, &self.name, key)
    }
}

#[async_trait]
impl CredentialProvider for AwsProfile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let Self { path, name } = self.clone();
        let read = tokio::task::spawn_blocking(move || {
            parse(&read_small(&path)?, &name).ok_or_else(|| {
                io::Error::other(format!(
                    "expected aws_access_key_id=... and aws_secret_access_key=... in the profile {name}"
                ))
            })
        });
        read.await?.map(Arc::new).map_err(|error| {
            let path = self.path.display().to_string();
            object_store::Error::Unauthenticated { source: format!("{path}: {error}").into(), path }
        })
    }
}

/// Reads a configuration file, up to a size that no real one reaches.
pub(crate) fn read_small(path: &Path) -> io::Result<String> {
    io::read_to_string(File::open(path)?.take(FILE_BYTES_MAX))
}

fn parse(text: &str, profile: &str) -> Option<AwsCredential> {
    Some(AwsCredential {
        key_id: find(text, profile, "aws_access_key_id")?,
        secret_key: find(text, profile, "aws_secret_access_key")?,
        token: find(text, profile, "aws_session_token"),
    })
}

fn find(text: &str, profile: &str, wanted: &str) -> Option<String> {
    let mut section = DEFAULT_PROFILE;
    for line in text.lines().map(str::trim) {
        if let Some(title) = line.strip_prefix('[') {
            section = title.trim_end_matches(']').trim_start_matches("profile ").trim();
        } else if let Some((key, value)) = line.split_once('=')
            && section == profile
            && key.trim().eq_ignore_ascii_case(wanted)
        {
            let value = value.trim().trim_matches('"');
            return (!value.is_empty() && !value.contains(char::is_control)).then(|| value.to_owned());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_that_of_the_default_profile_or_of_variables() {
        for (text, is_valid) in [
            ("AWS_ACCESS_KEY_ID=id\r\nAWS_SECRET_ACCESS_KEY=\"se=cret\"", true),
            ("[a]\naws_access_key_id=a\n[default]\naws_access_key_id = id\naws_secret_access_key = se=cret\n", true),
            ("[a]\naws_access_key_id=id\naws_secret_access_key=se=cret", false),
            ("aws_access_key_id=i\0d\naws_secret_access_key=se=cret", false),
            ("aws_access_key_id=id\n# aws_secret_access_key=se=cret", false),
        ] {
            let key = parse(text, DEFAULT_PROFILE).map(|key| format!("{} {}", key.key_id, key.secret_key));
            assert_eq!(key.as_deref(), is_valid.then_some("id se=cret"), "{text}");
        }
    }
}
