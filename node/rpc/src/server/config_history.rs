//! `tasuki.v1.ConfigHistory`: the configurations that the registry keeps.

use tasuki_app::internal::config_history::{KeptConfig, KeptConfigChange};

calls! {
    /// The kept configurations, oldest first.
    #[doc(hidden)]
    fn config_history() -> Vec<KeptConfig> = ListConfigsRequest, |app, by| app.config_history(&by).await;
}

messages! {
    KeptConfig = KeptConfig { revision, author, changes; at = at_ms }
    KeptConfigChange = KeptConfigChange { path, change }
}
wrapped! { Vec<KeptConfig> = ListConfigsResponse { configs } }
