//! Requests to read and change the settings that all nodes of a cluster share.

use ouzel_protocol::kafka::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, IncrementalAlterConfigsResponse,
    config_source, resource_type,
};

use crate::admin::{Admin, warning_of};
use crate::control::version;
use crate::error::ClientError;

/// A setting that holds on every node, and that can be changed while the cluster runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSetting {
    /// Name of the setting, as in the configuration of a broker.
    pub key: String,
    /// The effective value.
    pub value: String,
    /// Whether nobody has set the value.
    pub is_default: bool,
    /// The reason why the asked node does not obey this value or that of its own configuration, without a full stop.
    pub warning: Option<String>,
}

impl Admin {
    /// Returns the settings of the cluster, ordered by key.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached within the operation timeout.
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

    /// Changes settings on all nodes, all of them or none. A value of `None` undoes an earlier change.
    ///
    /// # Errors
    /// Fails if a key or a value is invalid, or the broker cannot be reached.
    pub async fn alter_cluster(&self, settings: &[(String, Option<String>)]) -> Result<(), ClientError> {
        let response = self.ask_to_alter(resource_type::BROKER, "", settings, false).await?;
        let result = response.only(&response.decode::<IncrementalAlterConfigsResponse<'_>>()?.responses)?;
        response.check(result.error_code, result.error_message)
    }
}
