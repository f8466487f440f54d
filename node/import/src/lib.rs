//! Converts the configurations of other cluster managers.
