//! Requests to read and change the settings of one group. The group need not exist.

use ouzel_protocol::kafka::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, IncrementalAlterConfigsResponse,
    config_source, resource_type,
};

use crate::admin::{Admin, warning_of};
use crate::control::version;
use crate::error::ClientError;
use crate::group_calls::{check_group, check_group_id};

/// A setting of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupSetting {
    /// Name of the setting, such as `share.delivery.count.limit`.
    pub key: String,
    /// The effective value.
    pub value: String,
    /// Whether nobody has set the value for this group.
    pub is_default: bool,
    /// Whether the value comes from a cluster-wide setting that replaces the built-in default.
    pub is_from_cluster: bool,
    /// The reason why the broker does not obey this value, without a full stop.
    pub warning: Option<String>,
}

impl Admin {
    /// Returns all settings of a group, ordered by key. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached within the operation timeout.
    pub async fn group_settings(&self, group: &str) -> Result<Vec<GroupSetting>, ClientError> {
        check_group_id(group)?;
        self.cluster().retried(|| self.ask_for_group_settings(group)).await
    }

    async fn ask_for_group_settings(&self, group: &str) -> Result<Vec<GroupSetting>, ClientError> {
        let resource_type = resource_type::GROUP;
        let resources =
            [DescribeConfigsResource { resource_type, resource_name: group, configuration_keys: None }].into();
        let request = DescribeConfigsRequest { resources, include_synonyms: false, include_documentation: true };
        let response = self.cluster().ask(version::DESCRIBE_CONFIGS, &request).await?;
        let result = response.only(&response.decode::<DescribeConfigsResponse<'_>>()?.results)?;
        check_group(group, result.error_code, result.error_message)?;

        let settings = result.configs.iter().map(|config| GroupSetting {
            key: config.name.to_owned(),
            value: config.value.unwrap_or_default().to_owned(),
            is_default: config.config_source != config_source::GROUP,
            is_from_cluster: ![config_source::GROUP, config_source::DEFAULT].contains(&config.config_source),
            warning: warning_of(&config),
        });
        Ok(settings.collect())
    }

    /// Changes settings of a group, all of them or none. A value of `None` restores the default.
    ///
    /// # Errors
    /// Fails if a key or a value is invalid, or the broker cannot be reached.
    pub async fn alter_group(&self, group: &str, settings: &[(String, Option<String>)]) -> Result<(), ClientError> {
        check_group_id(group)?;
        let response = self.ask_to_alter(resource_type::GROUP, group, settings, false).await?;
        let result = response.only(&response.decode::<IncrementalAlterConfigsResponse<'_>>()?.responses)?;
        check_group(group, result.error_code, result.error_message)
    }
}
