//! Spelling suggestions for remedies.

pub use tasuki_core::config::spelling::nearest;
pub(crate) use tasuki_core::config::spelling::one_of;

/// "did you mean …?" when there is a near word, `otherwise` if not.
pub(crate) fn did_you_mean(near: Option<&str>, otherwise: impl Into<String>) -> String {
    near.map_or_else(|| otherwise.into(), |near| format!("did you mean `{near}`?"))
}

/// The boolean that a word such as `yes` or `off` stands for.
pub(crate) fn parse_bool_like(word: &str) -> Option<bool> {
    match word.to_lowercase().as_str() {
        "true" | "yes" | "on" | "y" | "1" => Some(true),
        "false" | "no" | "off" | "n" | "0" => Some(false),
        _ => None,
    }
}
