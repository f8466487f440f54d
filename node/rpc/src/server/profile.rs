//! `tasuki.v1.Profile`: the signed bootstrap configuration.

calls! {
    /// The node's copy of the profile, signed; none if it has none.
    fn profile_show() -> Option<String> = ShowProfileRequest, |app, by| app.profile_show(&by);
}

wrapped! { Option<String> = ShowProfileResponse { signed_json } }
