//! `tasuki.v1.Type`: resource types.

use tasuki_app::{
    config::Push,
    edits::{NewAttribute, NewObject},
    types::{AttributeView, TypeView},
};
use tasuki_core::ids::TypeName;

calls! {
    /// Adds a type to the configuration; `text` has more of its keys, as in the file.
    fn type_add(name: String, base: String, attributes: Vec<NewAttribute>, text: String, dry_run: bool) -> Push
        = AddTypeRequest, |app, by| {
            app.type_add(&by, NewObject { name, attributes: Vec::new(), text }, &base, attributes, dry_run).await
        };
    /// Removes a type from the configuration.
    fn type_delete(name: TypeName, dry_run: bool) -> Push = DeleteTypeRequest,
        |app, by| app.type_delete(&by, &name, dry_run).await;
    /// Every type with its base.
    fn type_list() -> Vec<TypeView> = ListTypesRequest, |app, by| app.type_list(&by);
    /// One type with its attributes.
    fn type_show(name: TypeName) -> TypeView = GetTypeRequest, |app, by| app.type_show(&by, &name).await;
}

messages! {
    TypeView = TypeInfo { name, base, comment, built_in, attributes, resources }
    AttributeView = TypeAttribute { name, kind, default, required, min, max, from, comment }
    NewAttribute = NewTypeAttribute { name, kind, default, required, min, max }
}
wrapped! { Vec<TypeView> = ListTypesResponse { types } }
