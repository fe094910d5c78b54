//! DescribeConfigs (32), AlterConfigs (33), IncrementalAlterConfigs (44) and ListConfigResources (74). Owns their
//! layouts and the numbers in them. Any core.
//!
//! Changes by version. DescribeConfigs since 1: 3 types and documentation; 4 flexible. AlterConfigs: 2 flexible.
//! IncrementalAlterConfigs: 1 flexible. ListConfigResources: 1 all types of resources, not only telemetry subscriptions
//! (KIP-1142).

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

/// The text that ouzel puts between the documentation of a setting and a warning about its value.
pub const CONFIG_WARNING_MARK: &str = " Warning: ";

/// Types of resources that have a configuration (`org.apache.kafka.common.config.ConfigResource`).
pub mod resource_type {
    /// A topic, by name.
    pub const TOPIC: i8 = 2;
    /// A broker, by its node id in decimal; the empty name for all brokers.
    pub const BROKER: i8 = 4;
    /// The log levels of a broker.
    pub const BROKER_LOGGER: i8 = 8;
    /// A telemetry subscription.
    pub const CLIENT_METRICS: i8 = 16;
    /// A group, by id.
    pub const GROUP: i8 = 32;
}

/// Sources of a configured value (`DescribeConfigsResponse.ConfigSource`).
pub mod config_source {
    /// The source is not known.
    pub const UNKNOWN: i8 = 0;
    /// Set for this topic.
    pub const TOPIC: i8 = 1;
    /// Set for this broker while it runs.
    pub const BROKER: i8 = 2;
    /// Set for all brokers while they run.
    pub const BROKER_DEFAULT: i8 = 3;
    /// From the broker's file or command line.
    pub const STATIC_BROKER: i8 = 4;
    /// The default: nobody set a value.
    pub const DEFAULT: i8 = 5;
    /// Set for the log levels of this broker.
    pub const BROKER_LOGGER: i8 = 6;
    /// Set for this group.
    pub const GROUP: i8 = 8;
}

/// Types of configured values (`DescribeConfigsResponse.ConfigType`).
pub mod config_type {
    /// The type is not known.
    pub const UNKNOWN: i8 = 0;
    /// `true` or `false`.
    pub const BOOLEAN: i8 = 1;
    /// Any text.
    pub const STRING: i8 = 2;
    /// An integer of 32 bits.
    pub const INT: i8 = 3;
    /// An integer of 16 bits.
    pub const SHORT: i8 = 4;
    /// An integer of 64 bits.
    pub const LONG: i8 = 5;
    /// A floating-point number.
    pub const DOUBLE: i8 = 6;
    /// Texts, separated by commas.
    pub const LIST: i8 = 7;
}

/// Operations on one configuration (`AlterConfigOp.OpType`).
pub mod config_operation {
    /// Set the value.
    pub const SET: i8 = 0;
    /// Remove the value, so that the default applies.
    pub const DELETE: i8 = 1;
    /// Append to a list.
    pub const APPEND: i8 = 2;
    /// Remove from a list.
    pub const SUBTRACT: i8 = 3;
}

structures! {
    /// The resources whose configurations to describe.
    DescribeConfigsRequest<'a> {
        resources: Array<'a, DescribeConfigsResource<'a>> => 0..;
        /// Whether to return the values that would apply if a value were not set.
        include_synonyms: bool => 1..;
        include_documentation: bool => 3..;
    }

    /// The configurations of one resource to describe.
    DescribeConfigsResource<'a> {
        /// Type of the resource, see [`resource_type`].
        resource_type: i8 => 0..;
        resource_name: &'a str => 0..;
        /// Names of configurations, null for all.
        configuration_keys: Option<Array<'a, &'a str>> => 0.., default Some(Array::EMPTY);
    }
}

structures! {
    /// The configurations of the resources.
    DescribeConfigsResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        results: Array<'a, DescribedResource<'a>> => 0..;
    }

    /// The configuration of one resource.
    DescribedResource<'a> {
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
        /// Type of the resource, see [`resource_type`].
        resource_type: i8 => 0..;
        resource_name: &'a str => 0..;
        configs: Array<'a, DescribedConfig<'a>> => 0..;
    }

    /// One configuration with its value.
    DescribedConfig<'a> {
        name: &'a str => 0..;
        /// Value of the configuration; null for a secret.
        value: Option<&'a str> => 0.., default Some("");
        read_only: bool => 0..;
        /// Source of the value, see [`config_source`].
        config_source: i8 => 1.., default -1, ignorable true;
        is_sensitive: bool => 0..;
        /// The values that apply one after the other if the ones before are not set. The first is the current value.
        synonyms: Array<'a, ConfigSynonym<'a>> => 1.., ignorable true;
        /// Type of the value, see [`config_type`].
        config_type: i8 => 3.., ignorable true;
        documentation: Option<&'a str> => 3.., default Some(""), ignorable true;
    }

    /// A value that applies, or that would apply if others were not set.
    ConfigSynonym<'a> {
        /// Name of the configuration that sets the value.
        name: &'a str => 1..;
        value: Option<&'a str> => 1.., default Some("");
        /// Source of the value, see [`config_source`].
        source: i8 => 1..;
    }
}

structures! {
    /// Complete configurations. Settings that are not named return to their defaults.
    AlterConfigsRequest<'a> {
        resources: Array<'a, AlterConfigsResource<'a>> => 0..;
        validate_only: bool => 0..;
    }

    /// The complete configuration of one resource.
    AlterConfigsResource<'a> {
        /// Type of the resource, see [`resource_type`].
        resource_type: i8 => 0..;
        resource_name: &'a str => 0..;
        configs: Array<'a, AlterableConfig<'a>> => 0..;
    }

    /// One configuration.
    AlterableConfig<'a> {
        name: &'a str => 0..;
        value: Option<&'a str> => 0.., default Some("");
    }

    /// The result for each resource.
    AlterConfigsResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        responses: Array<'a, AlteredResource<'a>> => 0..;
    }

    /// The result for one resource, for AlterConfigs and IncrementalAlterConfigs.
    AlteredResource<'a> {
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
        /// Type of the resource, see [`resource_type`].
        resource_type: i8 => 0..;
        resource_name: &'a str => 0..;
    }
}

structures! {
    /// Changes of configurations. Settings that are not named stay unchanged.
    IncrementalAlterConfigsRequest<'a> {
        resources: Array<'a, IncrementalResource<'a>> => 0..;
        validate_only: bool => 0..;
    }

    /// The changes of one resource.
    IncrementalResource<'a> {
        /// Type of the resource, see [`resource_type`].
        resource_type: i8 => 0..;
        resource_name: &'a str => 0..;
        configs: Array<'a, IncrementalConfig<'a>> => 0..;
    }

    /// The change of one configuration.
    IncrementalConfig<'a> {
        name: &'a str => 0..;
        /// The operation, see [`config_operation`].
        config_operation: i8 => 0..;
        /// The value; null to delete it.
        value: Option<&'a str> => 0.., default Some("");
    }

    /// The result for each resource.
    IncrementalAlterConfigsResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        responses: Array<'a, AlteredResource<'a>> => 0..;
    }
}

structures! {
    /// The types of resources to list.
    ListConfigResourcesRequest<'a> {
        /// Types of resources, see [`resource_type`]; empty for all types.
        resource_types: Array<'a, i8> => 1..;
    }

    /// The resources that can have a configuration.
    ListConfigResourcesResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        error_code: KafkaError => 0..;
        config_resources: Array<'a, ConfigResource<'a>> => 0..;
    }

    /// A resource with a configuration.
    ConfigResource<'a> {
        resource_name: &'a str => 0..;
        /// Type of the resource, see [`resource_type`].
        resource_type: i8 => 1.., default resource_type::CLIENT_METRICS, ignorable true;
    }
}
