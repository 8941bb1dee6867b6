package configs

import "testing"

func TestLinkCommands(t *testing.T) {
	for got, want := range map[string]string{
		linkCommand("linux", "/my home/cluster.toml", "/default"):       `ln -sf '/my home/cluster.toml' /default`,
		removeCommand("linux", "/default"):                              `rm /default`,
		linkCommand("windows", `C:\my home\cluster.toml`, `C:\default`): `setx DHT_CONFIG "C:\my home\cluster.toml"`,
		removeCommand("windows", `C:\default`):                          `del "C:\default"`,
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
