"""
Implements a STAMP sender and reflector with Scapy (scapy.contrib.stamp, in Debian's python3-scapy), for
interoperability tests. Scapy encodes and decodes all fields and timestamps, and supports only unauthenticated mode.

  scapy-peer.py reflect ADDRESS PORT      prints its port, then reflects one stateful session
  scapy-peer.py send ADDRESS PORT COUNT   prints one line per probe: "SEQ REFLECTOR_SEQ RTT_NS RESIDENCE_NS",
                                          and fails at the first probe without a reply
"""
import socket
import sys
import time
from fractions import Fraction

from scapy.contrib.stamp import (
    ErrorEstimate,
    STAMPSessionReflectorTestUnauthenticated as Reply,
    STAMPSessionSenderTestUnauthenticated as Probe,
)
from scapy.layers.inet import UDP

STAMP_PORT = 862
UNIX_EPOCH_NTP_S = 2_208_988_800
# The clock is not synchronized, and its error estimate is 2^-32 s * 2^20 * 1, or about 0.25 ms.
ESTIMATE = ErrorEstimate(S=0, Z=0, scale=20, multiplier=1)


def ntp():
    """Returns the NTP time in seconds as an exact fraction. The packet field truncates it to 32 binary places."""
    return Fraction(time.time_ns(), 10**9) + UNIX_EPOCH_NTP_S


def stamp(packet, name):
    """Returns a timestamp from the raw field, because Scapy's attribute is rounded."""
    return Fraction(packet.fields[name], 2**32)


def ns_between(start, end):
    return int((end - start) * 10**9)


def dissect(layer, data):
    """Parses the data as a UDP payload, as Scapy would in a capture. Raises if it does not re-encode identically."""
    ports = {"dport": STAMP_PORT, "sport": 1} if layer is Probe else {"dport": 1, "sport": STAMP_PORT}
    read = UDP(bytes(UDP(**ports, len=8 + len(data), chksum=1)) + data)[layer]
    if bytes(read) != data:
        raise ValueError("Scapy would write the packet otherwise: " + data.hex())
    return read


def reflect(sock):
    sequence = 0
    while True:
        data, sender = sock.recvfrom(2048)
        received = ntp()
        probe = dissect(Probe, data)
        reply = Reply(
            seq=sequence, ts=ntp(), err_estimate=ESTIMATE, ssid=probe.ssid, ts_rx=received,
            seq_sender=probe.seq, ts_sender=stamp(probe, "ts"), err_estimate_sender=probe.err_estimate, ttl_sender=64,
        )
        sock.sendto(bytes(reply), sender)
        sequence += 1


def send(sock, count):
    for sequence in range(count):
        sent = ntp()
        probe = Probe(seq=sequence, ts=sent, err_estimate=ESTIMATE, ssid=77)
        sock.send(bytes(probe))
        data = sock.recv(2048)
        back = ntp()
        reply = dissect(Reply, data)
        if (reply.seq_sender, stamp(reply, "ts_sender"), reply.ssid) != (sequence, stamp(probe, "ts"), 77):
            raise ValueError("not the answer to this probe: " + reply.show(dump=True))
        print(sequence, reply.seq, ns_between(sent, back), ns_between(stamp(reply, "ts_rx"), stamp(reply, "ts")), flush=True)


def main(mode, address, port, *count):
    sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
    if mode == "reflect":
        sock.bind((address, int(port)))
        print(sock.getsockname()[1], flush=True)
        reflect(sock)
    else:
        sock.settimeout(10)
        sock.connect((address, int(port)))
        send(sock, int(count[0]))


main(*sys.argv[1:])
