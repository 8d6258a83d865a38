"""Real migration tools behind a reader of five seconds: other readers hardly wait, and the schema is the one made directly.

Each tool runs its migration in one transaction, as it does by default. With -s, the test prints the versions and the waits.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from support import frontend, node
from support.frameworks import FETCHED, LIBRARIES
from support.postgres import schema_of
from support.raw_client import connected
from support.timed_readers import timed_readers
from support.waiting import await_condition

pytestmark = [pytest.mark.long, pytest.mark.pooler_only]

LIQUIBASE = FETCHED / "node_modules/liquibase/dist/liquibase/liquibase"
PYTHON = [sys.executable, "-B"]

SETUP = """
CREATE TABLE owners (id int PRIMARY KEY);
CREATE TABLE items (id int PRIMARY KEY, owner_id int REFERENCES owners DEFERRABLE INITIALLY DEFERRED);
INSERT INTO items VALUES (1)
"""

DJANGO_FIRST = """
from django.db import migrations, models
class Migration(migrations.Migration):
    operations = [migrations.SeparateDatabaseAndState(state_operations=[
        migrations.CreateModel("Owner", [("id", models.IntegerField(primary_key=True))], options={"db_table": "owners"}),
        migrations.CreateModel("Item", [("id", models.IntegerField(primary_key=True))], options={"db_table": "items"}),
        migrations.AddField("Item", "owner", models.ForeignKey("Owner", models.CASCADE, null=True)),
    ])]
"""
DJANGO_SECOND = """
from django.db import migrations, models
class Migration(migrations.Migration):
    dependencies = [("shop", "0001_items")]
    operations = [{}]
"""
# Django postpones an index that is part of CreateModel to the end of the migration.
DJANGO_ADDITIONS = """
    migrations.CreateModel("Maker", [("id", models.AutoField(primary_key=True)), ("name", models.TextField())]),
    migrations.AddIndex("Maker", models.Index(fields=["name"], name="by_name")),
    migrations.AddField("Item", "maker", models.ForeignKey("Maker", models.CASCADE, null=True)),
    migrations.AddField("Item", "note", models.CharField(max_length=20, default="none", db_index=True)),
"""
RAILS_MIGRATE = """
require "active_record"
ActiveRecord::Base.establish_connection(adapter: "postgresql", database: ENV["PGDATABASE"])
ActiveRecord::Migration.verbose = false
ActiveRecord::MigrationContext.new("migrations").migrate
puts ActiveRecord.version
"""
RAILS_MIGRATION = """
class AddNotes < ActiveRecord::Migration[7.2]
  def change
    create_table(:makers) { |table| table.string :name, index: true }
    add_column :items, :note, :string, default: "none"
    add_reference :items, :maker, foreign_key: true
  end
end
"""
ALEMBIC_ENVIRONMENT = """
import sqlalchemy
from alembic import context
with sqlalchemy.create_engine(context.config.get_main_option("sqlalchemy.url")).connect() as connection:
    context.configure(connection=connection)
    with context.begin_transaction():
        context.run_migrations()
"""
ALEMBIC_REVISION = """
import sqlalchemy as sa
from alembic import op
revision, down_revision = "notes", None
def upgrade():
    op.create_table("makers", sa.Column("id", sa.Integer, primary_key=True), sa.Column("name", sa.Text))
    op.create_index("by_name", "makers", ["name"])
    op.add_column("items", sa.Column("note", sa.Text, server_default="none"))
    op.create_index("by_note", "items", ["note"])
    op.create_table("parts", sa.Column("item", sa.Integer, sa.ForeignKey("items.id")))
"""
LIQUIBASE_CHANGELOG = """
databaseChangeLog:
  - changeSet:
      id: notes
      author: shop
      changes:
        - createTable:
            tableName: makers
            columns:
              - column: {name: id, type: int, autoIncrement: true, constraints: {primaryKey: true}}
              - column: {name: name, type: text}
        - createIndex: {tableName: makers, indexName: by_name, columns: [column: {name: name}]}
        - addColumn: {tableName: items, columns: [column: {name: note, type: text, defaultValue: none}]}
        - createIndex: {tableName: items, indexName: by_note, columns: [column: {name: note}]}
"""


class Project:
    """A folder in which a tool runs against one database."""

    def __init__(self, folder: Path, target, dbname: str):
        self.folder, self.target, self.dbname = folder, target, dbname

    def write(self, name: str, text: str = "") -> None:
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(text)

    def run(self, *argv) -> str:
        login = {"PGHOST": self.target.host, "PGPORT": str(self.target.port), "PGUSER": "app", "PGDATABASE": self.dbname}
        return subprocess.check_output(argv, cwd=self.folder, env=os.environ | LIBRARIES | login, text=True, timeout=60).strip()


# Each of the following functions migrates the database, and returns the tool's version.


def django(project: Project, operations: str = DJANGO_ADDITIONS) -> str:
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": project.dbname}
    project.write("settings.py", f"SECRET_KEY = 'none'\nINSTALLED_APPS = ['shop']\nDATABASES = {{'default': {database}}}\n")
    project.write("shop/__init__.py")
    project.write("shop/migrations/__init__.py")
    project.write("shop/migrations/0001_items.py", DJANGO_FIRST)
    project.write("shop/migrations/0002_change.py", DJANGO_SECOND.format(operations))
    project.run(*PYTHON, "-m", "django", "migrate", "--settings=settings")
    return project.run(*PYTHON, "-m", "django", "--version")


def django_dropping_a_foreign_key(project: Project) -> str:
    """Django sends `SET CONSTRAINTS …; ALTER TABLE … DROP CONSTRAINT …` in one Query."""
    return django(project, 'migrations.RemoveField("Item", "owner")')


def rails(project: Project) -> str:
    project.write("migrations/1_add_notes.rb", RAILS_MIGRATION)
    return project.run("ruby", "-e", RAILS_MIGRATE)


def alembic(project: Project) -> str:
    project.write("alembic.ini", "[alembic]\nscript_location = .\nsqlalchemy.url = postgresql://\n")
    project.write("env.py", ALEMBIC_ENVIRONMENT)
    project.write("versions/notes.py", ALEMBIC_REVISION)
    project.run(*PYTHON, "-m", "alembic", "upgrade", "head")
    return project.run(*PYTHON, "-m", "alembic", "--version").split()[-1]


def knex(project: Project) -> str:
    return node.run(Path(__file__).parent / "node" / "knex_migration.js", project.target, project.dbname).strip()


def liquibase(project: Project) -> str:
    project.write("changelog.yaml", LIQUIBASE_CHANGELOG)
    url = f"jdbc:postgresql://{project.target.host}:{project.target.port}/{project.dbname}"
    project.run(LIQUIBASE, "--show-banner=false", "update", "--changelog-file=changelog.yaml", f"--url={url}", "--username=app")
    return project.target.query("SELECT liquibase FROM databasechangelog", dbname=project.dbname)[0][0]


@pytest.mark.skipif(not (FETCHED / "complete").exists(), reason="run scripts/fetch-frameworks build/frameworks")
@pytest.mark.parametrize("tool", [django, django_dropping_a_foreign_key, rails, alembic, knex, liquibase])
@pytest.mark.timed
def test_a_migration_behind_a_long_reader_lets_other_readers_pass(make_balancer, cluster, dbname, tmp_path, tool):
    server = cluster.primary
    with cluster.database(f"{dbname}_direct") as direct:
        server.query(SETUP, dbname=direct, user="app")
        tool(Project(tmp_path, server, direct))
        expected = schema_of(server, direct)
    server.query(SETUP, dbname=dbname, user="app")
    balancer = make_balancer()
    with connected(balancer, dbname, timeout=60) as report, timed_readers(balancer, dbname, "items", 4, 0.01) as waits:
        await_condition(lambda: len(waits) > 100)
        waits.clear()
        # The five seconds begin when the migration has arrived, however slowly the tool starts.
        report.rows("BEGIN; SELECT FROM items")
        arrives = "DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END $$"
        report.send(frontend.query(f"{arrives}; SELECT pg_sleep(5); COMMIT"))
        version = tool(Project(tmp_path, balancer, dbname))
        assert report.receive_ready()[-2].tag == "COMMIT"
    print(f"{tool.__name__} {version}: the longest of {len(waits)} reads waited {max(waits):.2f} s")
    assert max(waits) < 0.3
    assert schema_of(server, dbname) == expected
