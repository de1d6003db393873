"""Imports and exports are complete, or they fail."""

import shutil

import pytest

from ..harness import ROOT
from .servers import BangumiNode

TABLE = "CREATE TABLE chii_subjects (subject_id int NOT NULL, subject_name text, PRIMARY KEY (subject_id));\n"
SAVING = "/*!40101 SET @OLD_SQL_MODE=@@SQL_MODE, SQL_MODE='NO_AUTO_VALUE_ON_ZERO' */;\n"
RESTORING = "/*!40101 SET SQL_MODE=@OLD_SQL_MODE */;\n"


def rows(name):
    return f"LOCK TABLES chii_subjects WRITE;\nINSERT INTO chii_subjects VALUES (1,'{name}');\nUNLOCK TABLES;\n"


def load(node, dump, code=0):
    return node.run("bangumi", "import", "-", input=dump, code=code)


@pytest.mark.parametrize(
    ("opening", "closing"),
    [
        ("-- MySQL dump 10.13  Distrib 8.0.36\n" + SAVING, RESTORING + "-- Dump completed on 2026-01-01\n"),
        ("-- MariaDB dump 10.19\n", "-- Dump completed"),
        (SAVING, RESTORING),
    ],
    ids=["mysqldump", "only comments", "no comments"],
)
def test_a_dump_that_is_cut_between_statements_is_refused(folder, opening, closing):
    node = BangumiNode(folder)
    load(node, TABLE + rows("old"))
    for cut in (TABLE + "LOCK TABLES chii_subjects WRITE;\n", TABLE + rows("cut")):
        refusal = load(node, opening + cut, code=65).stderr
        assert "is cut off" in refusal and "nothing was imported" in refusal
    whole = opening + TABLE + rows("new") + closing
    assert "is cut off" in load(node, opening + TABLE + whole, code=65).stderr
    assert "'old'" in node.run("bangumi", "export").stdout
    load(node, whole + "\n" + whole)
    assert "'new'" in node.run("bangumi", "export").stdout


def test_a_dump_with_a_mistake_changes_no_columns(folder):
    node = BangumiNode(folder)
    load(node, TABLE + rows("old"))
    before = node.run("bangumi", "export").stdout
    # So many rows that some would be appended before the mistake is reached.
    many = ",".join(f"({number},'{'x' * 200}')" for number in range(1, 30_000))
    dump = (
        TABLE.replace("subject_name", "title")
        + f"INSERT INTO chii_subjects VALUES {many};\nINSERT INTO chii_subjects VALUES (;\n"
    )
    assert "nothing was imported" in load(node, dump, code=65).stderr
    assert node.run("bangumi", "export").stdout == before


def test_a_dump_that_the_tables_could_not_take_is_refused(folder):
    node = BangumiNode(folder)
    load(node, TABLE + rows("old"))
    columns = ["`a\0b` int", "`` int", "x int, X int", ", ".join(f"c{number} int" for number in range(2500))]
    dumps = [TABLE.replace("subject_name text", column) for column in columns]
    for dump in [*dumps, TABLE + "INSERT INTO chii_subjects VALUES ('abc','new');\n", "mysqldump: access denied;\n"]:
        assert "nothing was imported" in load(node, dump, code=65).stderr
    assert "'old'" in node.run("bangumi", "export").stdout


def test_stray_text_before_rows_does_not_empty_their_table(folder):
    node = BangumiNode(folder)
    load(node, TABLE + rows("old"))
    dump = TABLE + "mysqldump: [Warning] Using a password\nINSERT INTO chii_subjects VALUES (1,'new');\n"
    assert "line 2: text that is not a statement" in load(node, dump, code=65).stderr
    assert "'old'" in node.run("bangumi", "export").stdout


def test_imported_tables_are_shown(folder):
    node = BangumiNode(folder)
    load(node, TABLE + rows("shown"))
    assert "chii_subjects" in node.run("projections", "show", "catalogue").stdout
    assert "shown" in node.run("projections", "show", "catalogue", "chii_subjects").stdout


def test_a_token_that_an_import_removes_stops_working(folder):
    node, dump = BangumiNode(folder), (ROOT / "docs/examples/catalogue.sql").read_text()
    load(node, dump)
    with node.start():
        node.client.status(200, "GET", "/v0/me", token="example-token")
        load(node, dump.replace("example-token", "another-token"))
        node.wait_until(
            "the refusal", lambda: node.client.status(401, "GET", "/v0/me", token="example-token"), ignoring=AssertionError
        )


def test_an_export_has_the_events_that_the_tables_lack(folder):
    node = BangumiNode(folder)
    load(node, TABLE + rows("old"))
    tables = node.data / "projections"
    older = shutil.copytree(tables, node.folder / "older")
    load(node, TABLE + rows("new"))
    shutil.rmtree(tables)
    shutil.copytree(older, tables)
    export = node.run("bangumi", "export")
    assert "behind the log" in export.stderr and "'new'" in export.stdout and "'old'" not in export.stdout


def test_the_former_name_of_the_commands_works_with_a_warning(folder):
    node = BangumiNode(folder)
    assert "is now `varve bangumi`" in node.run("catalogue", "import", "-", input=TABLE + rows("old")).stderr
    assert "'old'" in node.run("catalogue", "export").stdout
