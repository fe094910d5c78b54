//! The settings of a broker: the known keys, and the source of each value. Flags override the environment, which
//! overrides Kafka's settings, then the file, then the defaults. An unknown key is an error. This module never applies
//! a setting. Runs on the CLI's main thread before a broker starts.

mod addresses;
pub(crate) mod args;
mod broker;
mod effective;
mod file;
mod host;
mod kafka;
mod nearest;
mod security;
pub(crate) mod setting;
mod warnings;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use anyhow::{Result, anyhow, bail};
use ouzel_broker::Concessions;
pub(crate) use ouzel_broker::{SETTINGS, Scope, Setting};

use self::args::SettingArgs;
use self::effective::{DEFAULT, Layer};
pub(crate) use self::effective::{EffectiveSettings, Value};
use self::kafka::{Remarks, Translation, is_properties};
pub(crate) use self::kafka::{
    check_remains_of_kafka, client_option, client_section, data_dir_of_kafka, is_in_container, is_variable_of_kafka,
    read_properties,
};
pub(crate) use self::security::ExposedListeners;
use self::setting::ENVIRONMENT_OTHERS;
pub(crate) use self::warnings::unknown_variables;

impl EffectiveSettings {
    /// Reads flags, environment and file. Checks each key and each value alone; `broker_config` checks the combination.
    pub(crate) fn load(
        arguments: &SettingArgs,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<EffectiveSettings> {
        let mut effective = EffectiveSettings {
            values: BTreeMap::new(),
            remarks: Remarks::default(),
            concessions: Concessions::default(),
            stored: Default::default(),
            store_passwords: Default::default(),
            client_auth: Default::default(),
        };
        for setting in SETTINGS.iter() {
            let value = Value { text: setting.default.to_string(), source: DEFAULT.to_owned(), layer: Layer::Default };
            effective.values.insert(setting.key, value);
        }
        let environment: BTreeMap<OsString, OsString> = environment.into_iter().collect();
        let properties = arguments.config.as_deref().filter(|path| is_properties(path));
        // A properties file does not replace the TOML file of the variable, such as that of the image.
        let of_variable =
            environment.get(OsStr::new("OUZEL_CONFIG")).map(Path::new).filter(|path| !is_properties(path));
        if let Some(path) = if properties.is_some() { of_variable } else { arguments.config.as_deref() } {
            effective.apply_file(path)?;
        }
        effective.apply_environment(&environment)?;
        effective.apply_flags(arguments)?;
        let secure = |effective: &mut Self| effective.apply_security(arguments, &environment);
        effective.remarks = Translation::apply(&mut effective, properties, &environment, secure)?;
        Ok(effective)
    }

    fn apply_file(&mut self, path: &Path) -> Result<()> {
        for file::Entry { key, text, line } in file::read(path)? {
            self.set(&key, text, Layer::File, format!("file {}:{line}", path.display()))?;
        }
        Ok(())
    }

    fn apply_environment(&mut self, environment: &BTreeMap<OsString, OsString>) -> Result<()> {
        for (name, text) in environment {
            let is_other = ENVIRONMENT_OTHERS.iter().any(|other| name == *other);
            if is_other || !name.as_encoded_bytes().starts_with(setting::ENVIRONMENT_PREFIX.as_bytes()) {
                continue;
            }
            let (Some(name), Some(text)) = (name.to_str(), text.to_str()) else {
                bail!("environment variable {} is not UTF-8: {}; fix or unset it", name.display(), text.display());
            };
            match SETTINGS.iter().find(|setting| setting::variable(setting) == name) {
                // Kubernetes sets the variable of a label that a pod lacks to an empty text.
                Some(setting) if setting.key == "rack" && text.is_empty() => {}
                // The other commands read the same variable.
                Some(setting) if setting.key == "admin" && text.contains(',') => {
                    tracing::warn!("{name} is a list of nodes, so it does not set the admin listener");
                }
                Some(setting) => {
                    self.set(setting.key, text.to_owned(), Layer::Environment, format!("environment {name}"))?
                }
                None if setting::is_of_a_service(name, text) => {}
                None => bail!(
                    "environment variable {name} is not a setting{}; unset it, or see `ouzel config --explain`",
                    nearest::suggestion(&name[setting::ENVIRONMENT_PREFIX.len()..], keys())
                ),
            }
        }
        Ok(())
    }

    fn apply_flags(&mut self, arguments: &SettingArgs) -> Result<()> {
        for (key, text) in &arguments.set {
            self.set(key, text.clone(), Layer::Flag, format!("flag --set {key}"))?;
        }
        // Settings are UTF-8 text. A lossy conversion would name another path.
        let path = arguments.data_dir.as_ref().map(|path| match path.to_str() {
            Some(text) => Ok(text.to_owned()),
            None => {
                Err(anyhow!("`data_dir` from flag --data-dir: {} is not UTF-8; choose another path", path.display()))
            }
        });
        let path = path.transpose()?;
        let flags = [
            ("data_dir", "--data-dir", &path),
            ("kafka", "--kafka", &arguments.kafka),
            ("native", "--native", &arguments.native),
            ("admin", "--admin", &arguments.admin),
            ("http", "--http", &arguments.http),
            ("advertise", "--advertise", &arguments.advertise),
            ("node.id", "--node-id", &arguments.node_id),
            ("peer", "--peer", &arguments.peer),
            ("join", "--join", &arguments.join),
            ("rack", "--rack", &arguments.rack),
            ("topics", "--topics", &arguments.topics),
            ("shards", "--shards", &arguments.shards),
            ("executor", "--executor", &arguments.executor),
            ("token.file", "--token-file", &arguments.token_file),
        ];
        for (key, flag, text) in flags {
            if let Some(text) = text {
                self.set(key, text.clone(), Layer::Flag, format!("flag {flag}"))?;
            }
        }
        Ok(())
    }

    fn set(&mut self, key: &str, text: String, layer: Layer, source: String) -> Result<()> {
        if Setting::find(key).is_none() {
            let near = hint_for_unknown(key);
            bail!("unknown configuration key `{key}` from {source}{near} (see `ouzel config --explain`)");
        }
        let place = format!("`{key}` from {source}");
        self.try_set(key, text, layer, source).map_err(|why| anyhow!("{place}: {why}; see `ouzel config --explain`"))
    }
}

/// Returns the end of a sentence that suggests what to write instead of an unknown key. It may be empty.
pub(crate) fn hint_for_unknown(key: &str) -> String {
    // Some keys of security look like those of Kafka's that are not needed, so a typo in them comes first.
    let of_security = SETTINGS.iter().filter(|setting| setting.is_of_security()).map(|setting| setting.key);
    let typo = Some(nearest::suggestion(key, of_security)).filter(|near| !near.is_empty());
    typo.or_else(|| nearest::of_kafka(key)).unwrap_or_else(|| nearest::suggestion(key, keys()))
}

fn keys() -> impl Iterator<Item = &'static str> {
    SETTINGS.iter().map(|setting| setting.key)
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    fn load(file: Option<&str>, environment: &[(&str, &str)], arguments: SettingArgs) -> Result<EffectiveSettings> {
        let directory = tempfile::tempdir().expect("directory");
        let mut arguments = arguments;
        if let Some(text) = file {
            let path = directory.path().join("ouzel.toml");
            std::fs::write(&path, text).expect("file");
            arguments.config = Some(path);
        }
        EffectiveSettings::load(&arguments, environment.iter().map(|(name, text)| (name.into(), text.into())))
    }

    #[test]
    fn flags_win_over_environment_over_file_over_defaults() {
        let file = "shards = 1\nnative = \"127.0.0.1:1\"\n[journal.bytes]\nmax = \"64MiB\"\n";
        let environment = [("OUZEL_NATIVE", "127.0.0.1:2"), ("OUZEL_SHARDS", "2"), ("HOME", "/")];
        let arguments = SettingArgs { shards: Some("3".to_string()), ..SettingArgs::default() };
        let effective = load(Some(file), &environment, arguments).expect("valid");
        assert_eq!(effective.number("shards"), Some(3));
        assert_eq!(effective.value("native").text, "127.0.0.1:2");
        assert_eq!(effective.number("journal.bytes.max"), Some(64 << 20));
        assert_eq!(effective.value("kafka").source, DEFAULT);
        assert_eq!(effective.number("memory.bytes.max"), None, "auto");
        assert!(effective.cores("cpus").is_empty());
    }

    #[test]
    fn defaults_of_topic_settings_are_settings_of_the_broker() {
        let file = "[log]\nretention.ms = \"1d\"\nsegment.bytes = \"64MiB\"\n";
        let environment = [("OUZEL_LOG_RETENTION_MS", "2d")];
        let config = load(Some(file), &environment, SettingArgs::default()).expect("valid").broker_config();
        let rules = *config.expect("possible").cluster_settings.topics().rules();
        assert_eq!((rules.retention_ms, rules.segment_bytes), (Some(2 * 86_400_000), 64 << 20));
    }

    #[test]
    fn every_time_takes_units() {
        let file = "connections.max.idle.ms = \"2m\"\noffsets.retention.minutes = \"1d\"\n";
        let effective = load(Some(file), &[], SettingArgs::default()).expect("valid");
        assert_eq!(effective.number("connections.max.idle.ms"), Some(120_000));
        assert_eq!(effective.number("offsets.retention.minutes"), Some(1440));
    }

    #[test]
    fn every_file_in_the_documents_is_accepted() {
        let text = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/settings.md"));
        let text = text.expect("a document of the repository");
        let files: Vec<&str> = text.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
        assert!(files.len() > 1);
        for file in files {
            let effective = load(Some(file), &[], SettingArgs::default()).expect(file);
            let config = effective.broker_config().expect(file);
            assert!(effective.exposure(&config).is_none(), "{file}");
        }
    }

    #[test]
    fn an_unknown_key_is_an_error_in_every_source() {
        let set = SettingArgs { set: vec![("journal.bytes".into(), "1".into())], ..SettingArgs::default() };
        for (result, word) in [
            (load(Some("shard = 1"), &[], SettingArgs::default()), "did you mean `shards`"),
            (load(None, &[("OUZEL_SHARD", "1")], SettingArgs::default()), "OUZEL_SHARD"),
            (load(None, &[], set), "journal.bytes"),
            (
                load(Some("[log]\nretention.hours = 1"), &[], SettingArgs::default()),
                "`log.retention.ms`, with a value like 12h",
            ),
            (load(Some("advertised.listeners = \"a\""), &[], SettingArgs::default()), "use `advertise`"),
            (load(Some("num.io.threads = 8"), &[], SettingArgs::default()), "`shards`"),
            (load(Some("retention.ms = 8"), &[], SettingArgs::default()), "use `log.retention.ms`"),
            (load(Some("ssl.keystore.location = \"a\""), &[], SettingArgs::default()), "use `tls.cert.file`"),
            (load(Some("sasl.enabled.mechanisms = \"a\""), &[], SettingArgs::default()), "`token.file`"),
            (load(Some("zookeeper.connect = \"a\""), &[], SettingArgs::default()), "`join`"),
            (load(Some("advertised.listeners=PLAINTEXT://a:1"), &[], SettingArgs::default()), "use `advertise`"),
        ] {
            let text = format!("{:#}", result.expect_err("unknown"));
            assert!(text.contains(word) && !text.contains('\n'), "{text}");
        }
    }

    #[test]
    fn a_variable_or_path_that_is_not_utf_8_is_refused() {
        let bytes = |bytes: &[u8]| OsString::from_vec(bytes.to_vec());
        let variable =
            |name: &[u8], text: &[u8]| EffectiveSettings::load(&SettingArgs::default(), [(bytes(name), bytes(text))]);
        for (name, text) in [(&b"OUZEL_DATA_DIR"[..], &b"/d\xff"[..]), (b"OUZEL_\xff", b"1")] {
            let error = variable(name, text).expect_err("no text").to_string();
            assert!(error.contains("environment variable OUZEL_") && error.contains("not UTF-8"), "{error}");
        }
        variable(b"HOME", b"/\xff").expect("no setting");
        variable(b"OUZEL_LOG", b"\xff").expect("a flag's, which judges it");
        variable(b"OUZEL_SHARDS", b"2").expect("text");

        let arguments = SettingArgs { data_dir: Some(bytes(b"/d\xff").into()), ..SettingArgs::default() };
        let error = load(None, &[], arguments).expect_err("no text").to_string();
        assert!(error.contains("`data_dir` from flag --data-dir") && error.contains("not UTF-8"), "{error}");
    }

    #[test]
    fn a_value_of_the_wrong_kind_is_an_error_that_names_key_and_source() {
        for (file, word) in [
            ("shards = \"many\"", "`shards` from file"),
            ("\n\nspin.us = 2000", "ouzel.toml:3: 2000 us is out of range: expected 0 to 1000"),
            ("native = \"here\"", "host:port"),
            ("journal.bytes.max = true", "journal.bytes.max"),
            ("num.partitions = []", "array"),
            ("auto.create.topics.enable = 1", "neither true nor false"),
            ("spin.us = \"auto\"", "spin.us"),
            ("cpus = \"0;1\"", "list of cores"),
            ("executor = \"tokio\"", "unknown executor \"tokio\""),
            ("shards = ", "not valid TOML"),
            ("log.retention.ms = \"a week\"", "`log.retention.ms` from file"),
            ("unclean.leader.election.enable = 1", "expected true or false"),
        ] {
            let text = format!("{:#}", load(Some(file), &[], SettingArgs::default()).expect_err("wrong"));
            assert!(text.contains(word), "{text}");
        }
    }

    #[test]
    fn a_build_without_glommio_refuses_it_and_says_how_to_get_it() {
        let arguments = SettingArgs { executor: Some("glommio".to_string()), ..SettingArgs::default() };
        let result = load(None, &[], arguments);
        if cfg!(feature = "glommio") {
            assert_eq!(result.expect("valid").value("executor").text, "glommio");
        } else {
            let text = format!("{:#}", result.expect_err("not in this build"));
            assert!(text.contains("--executor") && text.contains("cargo feature \"glommio\""), "{text}");
        }
    }
}
