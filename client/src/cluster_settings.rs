//! Requests to read and change the settings that all nodes of a cluster share.

use ouzel_protocol::kafka::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, IncrementalAlterConfigsResponse,
    config_source, resource_type,
};

use crate::admin::{Admin, warning_of};
use crate::control::version;
use crate::error::ClientError;

/// A setting that applies to every node, and can be changed while the cluster is running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSetting {
    /// The setting's name, as in a broker's configuration.
    pub key: String,
    /// The effective value.
    pub value: String,
    /// Whether the value is the built-in default.
    pub is_default: bool,
    /// An explanation of why the responding node ignores this value or the one in its own configuration, without a
    /// final period.
    pub warning: Option<String>,
}

impl Admin {
    /// Returns the cluster-wide settings, sorted by key.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn cluster_settings(&self) -> Result<Vec<ClusterSetting>, ClientError> {
        self.cluster().retried(|| self.ask_for_settings()).await
    }

    async fn ask_for_settings(&self) -> Result<Vec<ClusterSetting>, ClientError> {
        let connection = self.cluster().any_connection().await?;
        let node = connection.hello().node.to_string();
        let resource_type = resource_type::BROKER;
        let resources =
            [DescribeConfigsResource { resource_type, resource_name: &node, configuration_keys: None }].into();
        let request = DescribeConfigsRequest { resources, include_synonyms: false, include_documentation: true };
        let response = self.cluster().ask_at(&connection, version::DESCRIBE_CONFIGS, &request).await?;
        let result = response.only(&response.decode::<DescribeConfigsResponse<'_>>()?.results)?;
        response.check(result.error_code, result.error_message)?;
        let settings = result.configs.iter().filter(|config| !config.read_only).map(|config| ClusterSetting {
            key: config.name.to_owned(),
            value: config.value.unwrap_or_default().to_owned(),
            is_default: config.config_source == config_source::DEFAULT,
            warning: warning_of(&config),
        });
        Ok(settings.collect())
    }

    /// Changes cluster-wide settings atomically. A value of `None` undoes an earlier change.
    ///
    /// # Errors
    /// Fails if a key or a value is invalid, or the broker cannot be reached.
    ///
    /// # Cancel safety
    /// If you drop the future, either all of the changes are applied or none.
    pub async fn alter_cluster(&self, settings: &[(String, Option<String>)]) -> Result<(), ClientError> {
        let response = self.ask_to_alter(resource_type::BROKER, "", settings, false).await?;
        let result = response.only(&response.decode::<IncrementalAlterConfigsResponse<'_>>()?.responses)?;
        response.check(result.error_code, result.error_message)
    }
}
