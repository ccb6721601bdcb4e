/** Creates a test CA and its certificates (P-256, valid for ten years) with openssl, as an operator would. */
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

export interface Certificate {
  certFile: string;
  keyFile: string;
  cert: Buffer;
  key: Buffer;
}

export class TestCa {
  readonly caFile: string;
  readonly #keyFile: string;
  #issuedCount = 0;

  constructor(
    private readonly folder: string,
    private readonly name: string,
  ) {
    this.caFile = join(folder, `${name}.pem`);
    this.#keyFile = join(folder, `${name}-key.pem`);
    openssl(
      "req",
      "-x509",
      "-newkey",
      "ec",
      "-pkeyopt",
      "ec_paramgen_curve:P-256",
      "-nodes",
      "-days",
      "3650",
      "-subj",
      `/CN=${name}`,
      "-keyout",
      this.#keyFile,
      "-out",
      this.caFile,
    );
  }

  get ca(): Buffer {
    return readFileSync(this.caFile);
  }

  /** Issues a certificate for subject alternative names such as DNS:node-1.example, IP:127.0.0.1 or URI:spiffe://…. */
  issue(...names: string[]): Certificate {
    return this.issueFor(3_650, names);
  }

  issueExpired(...names: string[]): Certificate {
    return this.issueFor(0, names);
  }

  issueFor(days: number, names: readonly string[]): Certificate {
    const path = join(this.folder, `${this.name}-${String((this.#issuedCount += 1))}`);
    const [certFile, keyFile, request, extensions] = [`${path}.pem`, `${path}-key.pem`, `${path}.csr`, `${path}.ext`];
    writeFileSync(extensions, `subjectAltName=${names.join(",")}\nextendedKeyUsage=serverAuth,clientAuth\n`);
    openssl(
      "req",
      "-new",
      "-newkey",
      "ec",
      "-pkeyopt",
      "ec_paramgen_curve:P-256",
      "-nodes",
      "-subj",
      "/",
      "-keyout",
      keyFile,
      "-out",
      request,
    );
    openssl(
      "x509",
      "-req",
      "-in",
      request,
      "-CA",
      this.caFile,
      "-CAkey",
      this.#keyFile,
      "-CAcreateserial",
      "-days",
      String(days),
      "-extfile",
      extensions,
      "-out",
      certFile,
    );
    return { certFile, keyFile, cert: readFileSync(certFile), key: readFileSync(keyFile) };
  }
}

function openssl(...args: string[]): void {
  execFileSync("openssl", args, { stdio: "pipe" });
}
