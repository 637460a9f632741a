//! Traces as they are written and saved.

use super::*;

const HEADER: &str = "arrival_s,lifetime_s,vcpus,memory_mib,disk_gib,project,image\n";

/// The rows of a trace, as Mainstay writes them.
fn rows(text: &str) -> String {
    let trace = Trace::parse(text).unwrap_or_else(|error| panic!("{text:?}: {error}"));
    assert_eq!(Trace::parse(&trace.write()).unwrap().write(), trace.write());
    trace.write().strip_prefix(HEADER).unwrap().to_owned()
}

#[test]
fn columns_have_any_order_and_rows_are_sorted() {
    let text = "vcpus,memory_mib,disk_gib,arrival_s,lifetime_s,project\n\
                # a remark\n\
                # 8,8192,40,3,,disabled\n\
                4,8192,40,3.25,,p2\n\
                1,1024,10,0,60.0009,p1\n\
                2,2048,20,7.125\n";
    assert_eq!(rows(text), "0,60,1,1024,10,p1,\n3.25,,4,8192,40,p2,\n7.125,,2,2048,20,,\n");
}

#[test]
fn spreadsheet_forms_give_the_same_trace() {
    for text in [
        "arrival_s,lifetime_s,vcpus,memory_mib,disk_gib,project,image\n1.5,3600,2,4096,40,\"Acme, Inc\",debian",
        "Arrival_S;Lifetime_S;VCPUS;Memory (MiB);Disk GiB;Project;Image\n1,5;3.600;2;4.096;40;Acme, Inc;debian\n",
        "Servers\n\narrival_s\tlifetime_s\tvcpus\tmemory_mib\tdisk_gib\tproject\timage\tnote\n\
         1.5\t3.6E+03\t2.0\t4,096\t40\tAcme, Inc\tdebian\tx\n",
        "arrival_s,lifetime_s,vcpus,memory_mib,disk_gib,project,image,\n,,,,,,,\n\
         \"15e-1\", 3 600 ,2,4096,40,\"Acme, Inc\",debian,\narrival_s,lifetime_s,vcpus,memory_mib,disk_gib,project,image,\n",
    ] {
        assert_eq!(rows(text), "1.5,3600,2,4096,40,\"Acme, Inc\",debian\n", "{text:?}");
    }
}

#[test]
fn names_stay_text() {
    let trace = Trace::parse("project,image,arrival_s,lifetime_s,vcpus,memory_mib,disk_gib\n#1,=A1,0,,1,2,3").unwrap();
    assert_eq!(trace.write(), format!("{HEADER}0,,1,2,3,#1,'=A1\n"));
    assert_eq!(Trace::parse(&trace.write()).unwrap().names, ["#1", "=A1"]);
}

#[test]
fn errors_name_the_line_and_the_cause() {
    let with_header = |rows: &str| format!("{HEADER}{rows}");
    for (text, line, part) in [
        (String::new(), 1, "empty"),
        ("title\narrival_s,lifetime_s,vcpus,memory_mib\n".into(), 2, "lacks disk_gib"),
        (HEADER.replace("image", "VCPUs"), 1, "vcpus occurs twice"),
        (with_header("1,2,3,4,5\n\n1,-2,3,4,5\n"), 4, "lifetime_s is \"-2\""),
        (with_header("1,2,2.5,4,5\n"), 2, "vcpus is \"2.5\""),
        (with_header("0,5,60,2,4096,40,web,debian\n"), 2, "has 8 fields, and the header 7"),
        (with_header("0,60,2,4096,40, \"Acme, Inc\"\n"), 2, "space precedes"),
        (with_header("0,60,2\n"), 2, "has 3 fields"),
        (with_header("#N/A,60,2,4096,40,web,debian\n"), 2, "arrival_s is \"#N/A\""),
        (with_header("0,1,1,1,1,a,\"b\n0,1,1,1,1,a,b\n"), 2, "quote is not closed"),
        (HEADER.replace(',', ";") + "1,500;1;1;1;1\n", 2, "ambiguous"),
        (HEADER.replace(',', ";") + "1,5;1;1;1;1\n1.5;1;1;1;1\n", 3, "decimal separator"),
    ] {
        let error = Trace::parse(&text).unwrap_err();
        assert!(error.line == line && error.reason.contains(part), "{text:?}: {error}");
    }
}
