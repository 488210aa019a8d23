"""What all views of the terminal UI share: base screens, navigation, menus, and running commands and fixes.

`DataScreen` declares what a screen shows. `BaseScreen` derives from it and passes keys and messages to helper objects,
most of which have a file here. The concrete screens are in `views/`.
"""
