"""Commands that are written as an operator types them."""

import json
import shlex

from ..harness import VARVE, Node, Process


class Terminal(Node):
    """A node, which need not run. Each `line` is a command without the word `varve`, and gets the node's options and settings."""

    def enter(self, line, **options):
        __tracebackhide__ = True
        return self.run(*shlex.split(line), *self.arguments(), **options)

    def output(self, line, **options):
        __tracebackhide__ = True
        return self.enter(line, **options).stdout

    def errors(self, line, code, **options):
        __tracebackhide__ = True
        return self.enter(line, code=code, **options).stderr

    def objects(self, line, **options):
        """What the command prints with --json."""
        __tracebackhide__ = True
        return [json.loads(text) for text in self.output(f"{line} --json", **options).splitlines()]

    def background(self, line, **options):
        """Starts the command and returns its process."""
        return Process([VARVE, *shlex.split(line), *self.arguments()], self.log, cwd=self.folder, text=True, **options)


def create_lake(node):
    """Gives a stopped node the cluster lake. Opening the file system once records the member alpha with its disk main."""
    settings = ["files.cluster=lake", "files.node=alpha", "files.disks={main: {path: main, min_free: 0}}"]
    node.run("files", "disk", "list", *(f"--set={setting}" for setting in settings))
    return node


def column(objects, name):
    return [item.get(name) for item in objects]
