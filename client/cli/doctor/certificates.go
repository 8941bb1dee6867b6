package doctor

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"dht/configs"
	"dht/configs/certs"
	"dht/events/util/times"
)

// renewBefore is how long before its expiry a certificate causes a warning.
const renewBefore = 30 * 24 * time.Hour

// Advice for a machine that was set up with files.
const (
	copyFiles = "copy this node's files here again; dht certs creates missing ones on the machine that has ca.key"
	copyBoth  = "copy both from the machine where you ran dht certs"
)

// adviseInvitation replaces the advice to copy files by the advice to invite the node again. It is for a node that has
// joined with a token from dht invite. No other machine has the private key of such a node, so there is nothing to
// copy. s tells which machine has the CA key, and so can invite.
func adviseInvitation(list []Finding, node string, s standing) {
	for i, f := range list {
		if f.Do == copyFiles || f.Do == copyBoth {
			list[i].Do = "stop its node, then " + s.atCA("dht invite "+node)
		}
	}
}

// pair is a node's certificate and private key.
type pair struct {
	name      string // of the node
	cert, key []byte // in PEM
	mode      fs.FileMode
}

// certificates checks the certificates of this machine's nodes. s, which holds what the nodes report about this
// machine's credentials, determines the advice on how to renew a certificate.
func (m *Machine) certificates(s standing) (list []Finding) {
	if m.Config.TLS == "" {
		return nil
	}

	dir := m.Config.TLSFolder()
	failed := func(name string, err error) Finding {
		return finding("tls", Bad, configs.InWords(filepath.Join(dir, name), err).Error(), copyFiles)
	}
	ca, err := configs.ReadFile(filepath.Join(dir, "ca.pem"))
	if err != nil {
		return []Finding{failed("ca.pem", err)}
	}

	for _, n := range m.Nodes {
		p := pair{name: n.Name}
		p.cert, err = configs.ReadFile(filepath.Join(dir, n.Name+".pem"))
		if err != nil {
			list = append(list, failed(n.Name+".pem", err))
			continue
		}

		key := filepath.Join(dir, n.Name+".key")
		p.key, err = configs.ReadFile(key)
		if err != nil {
			list = append(list, failed(n.Name+".key", err))
			continue
		}
		if info, err := os.Stat(key); err == nil && runtime.GOOS != "windows" { // Windows has no permission bits
			p.mode = info.Mode()
		}

		now := time.Now()
		if files, err := certs.OpenWith(certs.Options{Dir: dir, Node: n.Name, Data: m.Config.DataFolder(n)}); err == nil {
			now = files.Now() // the time that the node uses for verification
			if c := files.Certificate(); !bytes.Contains(p.cert, encoded(c)) {
				p.cert = encoded(c) // renewed into the data directory
			}
		}

		list = append(list, checkCertificate(ca, p, now, s))
	}
	return list
}

func encoded(c *x509.Certificate) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})
}

// checkCertificate checks a node's certificate and key against the CA, at the given time.
func checkCertificate(ca []byte, p pair, now time.Time, s standing) Finding {
	const check, renew = "tls", "create a new one: dht certs"
	roots, err := parse(ca)
	if err != nil {
		return finding(check, Bad, "ca.pem: "+err.Error(), renew)
	}
	chain, err := parse(p.cert)
	if err != nil {
		return finding(check, Bad, p.name+".pem: "+err.Error(), renew)
	}

	// The CA may expire first, which ends the node's certificate too.
	end := chain[0].NotAfter
	whose := "the certificate of " + p.name
	if roots[0].NotAfter.Before(end) {
		end = roots[0].NotAfter
		whose = "the certificate authority"
	}

	_, unpaired := tls.X509KeyPair(p.cert, p.key)
	switch {
	case !signed(chain, roots):
		return finding(check, Bad, "the certificate of "+p.name+" is not signed by ca.pem", copyBoth)
	case unpaired != nil:
		return finding(check, Bad, p.name+".key does not belong to "+p.name+".pem", copyBoth)
	case p.mode&0o077 != 0:
		return finding(check, Bad, "other users of this machine can read "+p.name+".key",
			"chmod 600 "+p.name+".key")
	case now.Before(chain[0].NotBefore):
		return finding(check, Bad, fmt.Sprintf("the certificate of %s is not valid before %s",
			p.name, chain[0].NotBefore.Format(time.DateOnly)),
			"check this machine's clock")
	case now.After(end):
		return finding(check, Bad, fmt.Sprintf("%s expired on %s", whose, end.Format(time.DateOnly)), s.renewAdvice(p.name))
	case end.Sub(now) < renewBefore:
		return finding(check, Warn, fmt.Sprintf("%s expires on %s", whose, end.Format(time.DateOnly)), s.renewAdvice(p.name))
	}
	return finding(check, OK, fmt.Sprintf("%s is valid until %s", whose, end.Format(time.DateOnly)), "")
}

// parse decodes PEM certificates. It fails if there are none.
func parse(text []byte) (list []*x509.Certificate, err error) {
	for {
		var block *pem.Block
		block, text = pem.Decode(text)
		if block == nil {
			break
		}
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		list = append(list, c)
	}
	if list == nil {
		return nil, errors.New("no certificate in PEM")
	}
	return list, nil
}

// signed reports whether chain[0] chains to one of roots. Expiry is checked elsewhere and must not fail this check. So
// it verifies at the earliest time at which chain[0] and all roots have become valid.
func signed(chain, roots []*x509.Certificate) bool {
	o := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}, CurrentTime: chain[0].NotBefore}
	for _, root := range roots {
		o.Roots.AddCert(root)
		o.CurrentTime = times.Later(o.CurrentTime, root.NotBefore)
	}
	for _, c := range chain[1:] {
		o.Intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(o)
	return err == nil
}
