"""Certificates for servers and clients, made by the openssl program."""

from pathlib import Path

from .process import run

NEW_KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]


def self_sign(certificate, key, name, names=None, days=30):
    """Writes the files of a certificate that is its own authority. `names` are like those of `Authority.sign`."""
    subject = ["-subj", f"/CN={name}", *(["-addext", f"subjectAltName={names}"] if names else [])]
    run(["openssl", "req", "-x509", *NEW_KEY, *subject, "-days", days, "-keyout", key, "-out", certificate])


class Authority:
    """A certificate authority in a folder of its own. Clients trust the file `certificate`."""

    def __init__(self, folder):
        self.folder = Path(folder)
        self.folder.mkdir(parents=True)
        self.certificate, self.key = self.folder / "authority.pem", self.folder / "authority.key"
        subject = ["-subj", "/CN=Varve Test Authority", "-addext", "keyUsage=critical,keyCertSign"]
        run(["openssl", "req", "-x509", *NEW_KEY, *subject, "-keyout", self.key, "-out", self.certificate])

    def sign(self, name, serial=1, days=30, names="DNS:localhost,IP:127.0.0.1"):
        """Returns the files of a certificate and its key. They replace earlier ones of that name."""
        certificate, key = self.folder / f"{name}.pem", self.folder / f"{name}.key"
        subject = ["-subj", f"/CN={name}", "-addext", f"subjectAltName={names}"]
        request = run(["openssl", "req", "-new", *NEW_KEY, *subject, "-keyout", key]).stdout
        options = ["-CA", self.certificate, "-CAkey", self.key, "-set_serial", serial, "-days", days]
        run(["openssl", "x509", "-req", *options, "-copy_extensions", "copyall", "-out", certificate], input=request)
        return certificate, key

    def settings(self, port, serial=1, days=30, **keys):
        """Signs the certificate `server`, and returns the settings with which a port shows it. `keys` join its entry."""
        certificate, key = self.sign("server", serial, days)
        return {"tls": [{"ports": [port], "certificate_file": certificate, "key_file": key} | keys]}
