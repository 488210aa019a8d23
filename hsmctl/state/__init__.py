"""What hsmctl stores: journal, locks, holds, checks and initializations, on this machine or in a team's bucket."""
