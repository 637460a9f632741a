//! Additions are found, and need a declaration.

use protox::prost_reflect::DescriptorPool;

use super::Additions;

fn pool(text: &str) -> DescriptorPool {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("t.proto"), format!("syntax = \"proto3\";\npackage t;\n{text}")).unwrap();
    DescriptorPool::from_file_descriptor_set(protox::compile(["t.proto"], [dir.path()]).unwrap()).unwrap()
}

#[test]
fn additions_are_found_and_need_a_declaration() {
    let previous = pool(
        "message Outer { map<string, Inner> inner = 1; }
         message Inner { State state = 1; }
         enum State { NONE = 0; }
         service S { rpc Old(Inner) returns (Inner); }",
    );
    let current = pool(
        "message Outer { map<string, Inner> inner = 1; }
         message Inner {
           State state = 1;
           // Format 4.
           string new = 2;
           // Format 3: only shown.
           string harmless = 3;
           string forgotten = 4;
           // Format 3:
           string no_reason = 5;
         }
         enum State { NONE = 0; LOST = 1; }
         message Table {}
         service S { rpc Old(Inner) returns (Inner); rpc Added(Inner) returns (Inner); }",
    );
    let found = Additions::between(&previous, 3, &current, "");
    let undeclared = ["t.Inner.forgotten", "t.Inner.no_reason", "t.LOST", "t.S.Added", "t.Table"];
    assert_eq!(found.undeclared.iter().collect::<Vec<_>>(), undeclared);
    let of = |message: &str| found.by_message[message].iter().map(String::as_str).collect::<Vec<_>>();
    assert_eq!(of("t.Inner"), ["Field(2)", "Field(4)", "Field(5)", "Value(1, 1)"]);
    assert_eq!(of("t.Table"), ["Message"]);
    assert!(found.to_rust().contains(r#"("t.Outer", Addition::Nested(1, "t.Outer.InnerEntry"))"#));
    assert!(Additions::between(&current, 3, &current, "").by_message.is_empty());
    let renamed = pool("message Other { string first = 1; string second = 2; }");
    let found = Additions::between(&previous, 3, &renamed, "t.Inner t.Other");
    assert_eq!(found.undeclared.iter().collect::<Vec<_>>(), ["t.Other.second"]);
}

#[test]
fn declaration_covers_only_releases_before_it() {
    let previous = pool("message M {}");
    let current = pool(
        "message M {
           // Format 3.
           string a = 1;
           // Format 2: only shown.
           string b = 2;
           // Format 4.
           string c = 3;
           // Format 3: only shown.
           string d = 4;
         }",
    );
    let since_2 = Additions::between(&previous, 2, &current, "");
    assert!(since_2.undeclared.is_empty());
    assert_eq!(Vec::from_iter(&since_2.by_message["t.M"]), ["Field(1)", "Field(3)"]);
    let since_3 = Additions::between(&previous, 3, &current, "");
    assert_eq!(Vec::from_iter(&since_3.undeclared), ["t.M.a", "t.M.b"]);
}
