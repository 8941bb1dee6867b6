// Package democmd implements the commands that demonstrate placement with random keys: demo and scatter.
package democmd
