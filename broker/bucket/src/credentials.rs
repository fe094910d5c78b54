//! The access key from a file. Each request reads the file, so a new key needs no restart.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;

const FILE_BYTES_MAX: u64 = 64 * 1024;

/// A file in the format of `~/.aws/credentials`, or with variables of the environment.
#[derive(Debug)]
pub(crate) struct CredentialsFile(pub(crate) PathBuf);

#[async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let path = self.0.clone();
        let read = tokio::task::spawn_blocking(move || {
            let text = io::read_to_string(File::open(path)?.take(FILE_BYTES_MAX))?;
            parse(&text).ok_or_else(|| io::Error::other("expected aws_access_key_id=... and aws_secret_access_key=..."))
        });
        read.await?.map(Arc::new).map_err(|error| {
            let path = self.0.display().to_string();
            object_store::Error::Unauthenticated { source: format!("{path}: {error}").into(), path }
        })
    }
}

/// Returns the key that is outside of all sections, or in the section `[default]`.
fn parse(text: &str) -> Option<AwsCredential> {
    let mut pairs = Vec::new();
    let mut is_default = true;
    for line in text.lines().map(str::trim) {
        if line.starts_with('[') {
            is_default = line == "[default]";
        }
        pairs.extend(line.split_once('=').filter(|_| is_default));
    }

    let value = |wanted: &str| {
        let (_, value) = pairs.iter().find(|(key, _)| key.trim().eq_ignore_ascii_case(wanted))?;
        let value = value.trim().trim_matches('"');
        (!value.is_empty() && !value.contains(char::is_control)).then(|| value.to_owned())
    };
    Some(AwsCredential {
        key_id: value("aws_access_key_id")?,
        secret_key: value("aws_secret_access_key")?,
        token: value("aws_session_token"),
    })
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
            let key = parse(text).map(|key| format!("{} {}", key.key_id, key.secret_key));
            assert_eq!(key.as_deref(), is_valid.then_some("id se=cret"), "{text}");
        }
    }
}
